#include "broker/moves/begun_deletions.h"

#include "broker/stored/definition_codec.h"
#include "broker/wording.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/whole_number.h"

namespace tarry {
namespace {

std::string deletion_key(uint64_t queue) {
  return definition::parameter_key(BegunDeletions::kComponent, "", std::to_string(queue));
}

}  // namespace

bool BegunDeletions::restore(std::string_view name, std::string_view value) {
  const size_t space = value.find(' ');
  if (space == std::string_view::npos) return false;
  const auto id = whole_number<uint64_t>(name);
  const auto removed_ms = whole_number<uint64_t>(value.substr(0, space));
  const auto messages = whole_number<uint64_t>(value.substr(space + 1));
  if (!id || !removed_ms || !messages) return false;
  unused_[*id] = {*removed_ms, *messages};
  return true;
}

void BegunDeletions::note_queue(QueueId id, const QueueIdentity& queue) {
  if (const auto found = unused_.extract(id.value)) keep(queue, {id, found.mapped(), true});
}

void BegunDeletions::erase_unused(DefinitionBatch& batch) {
  for (const auto& one : std::exchange(unused_, {}))
    batch.erases.push_back(deletion_key(one.first));
}

void BegunDeletions::keep(const QueueIdentity& queue, const Note& note) {
  const Name name{queue.vhost, queue.name};
  notes_[name] = note;
  if (!note.is_interrupted) return;
  log_for("broker")->warn("{}: {}", queue_named(queue.name, queue.vhost),
                          text_of(name, note.deletion));
}

void BegunDeletions::begin(QueueId id, const QueueIdentity& queue, BegunDeletion deletion,
                           bool was_interrupted, DefinitionBatch& batch) {
  if (const auto earlier = interrupted(queue)) {
    const bool is_known = earlier->removed_ms == deletion.removed_ms || earlier->removed_ms == 0;
    if (was_interrupted && is_known) return;
    deletion = {0, earlier->messages + deletion.messages};
  }
  keep(queue, {id, deletion, was_interrupted});
  const std::string value =
      std::to_string(deletion.removed_ms) + " " + std::to_string(deletion.messages);
  batch.puts.emplace_back(deletion_key(id.value),
                          definition::value_of(ParameterInfo{"", "", "", value}));
}

void BegunDeletions::end(const QueueIdentity& queue, DefinitionBatch& batch) {
  if (notes_.empty()) return;
  if (const auto found = notes_.extract({queue.vhost, queue.name}))
    batch.erases.push_back(deletion_key(found.mapped().id.value));
}

std::optional<BegunDeletion> BegunDeletions::interrupted(const QueueIdentity& queue) const {
  const auto found = notes_.find({queue.vhost, queue.name});
  if (found == notes_.end() || !found->second.is_interrupted) return std::nullopt;
  return found->second.deletion;
}

/// The crash may have come before all messages were marked in the log, and the others are still in
/// the queue.
std::string BegunDeletions::text_of(const Name& name, const BegunDeletion& deletion) {
  return "A crash or a failover has interrupted the deletion of this queue. It still exists, but "
         "up to " +
         std::to_string(deletion.messages) +
         " of its messages are in the trash. Delete it again, or bring them back with: " +
         undo_command(name.first, name.second, DeathReason::deleted, deletion.removed_ms);
}

void BegunDeletions::list(const std::string& vhost, std::vector<TrashFinding>& out) const {
  for (auto it = notes_.lower_bound({vhost, ""}); it != notes_.end() && it->first.first == vhost;
       ++it) {
    const auto& [name, note] = *it;
    if (note.is_interrupted)
      out.push_back({vhost, name.second, text_of(name, note.deletion), {}, note.deletion.messages});
  }
}

}  // namespace tarry
