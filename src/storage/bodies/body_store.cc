#include "storage/bodies/body_store.h"

#include <algorithm>
#include <utility>

#include "storage/files/file_calls.h"
#include "storage/segment/stream_reader.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/random.h"

namespace tarry {

uint64_t BodyStore::free_bytes_min(Purpose purpose) const {
  // A message may go a little below the mark. That raises the alarm, which blocks the next
  // publishers instead of refusing them. Queues still accept its record down to half of the mark.
  constexpr uint64_t kFreeBytesMin = 1u << 20;
  const uint64_t mark = options_.disk_free_min_bytes;
  return std::max(purpose.uncommitted ? mark : mark / 8 * 5, kFreeBytesMin);
}

std::shared_ptr<StoredBody> BodyStore::create_as(BodyReference reference) {
  auto body = std::make_shared<StoredBody>(shared_from_this(), reference, free_bytes_min({}));
  const std::lock_guard lock(mutex_);
  by_id_[reference.id] = body;
  return body;
}

std::shared_ptr<BodyFile> BodyStore::create(uint32_t size, Purpose purpose) {
  std::lock_guard lock(mutex_);
  uint64_t id = 0;
  while (id == 0 || by_id_.contains(id)) id = random_seed() << 1 | uint64_t{purpose.persistent};
  auto body = std::make_shared<StoredBody>(shared_from_this(), BodyReference{id, size},
                                           free_bytes_min(purpose));
  by_id_[id] = body;
  return body;
}

std::shared_ptr<StoredBody> BodyStore::open(BodyReference reference) {
  std::lock_guard lock(mutex_);
  std::weak_ptr<StoredBody>& known = by_id_[reference.id];
  auto body = known.lock();
  if (body) return body;
  known = body = std::make_shared<StoredBody>(shared_from_this(), reference);
  if (replicator != nullptr && reference.persistent()) replicator->found_body(reference);
  return body;
}

void BodyStore::pin(const Origin& record, std::shared_ptr<StoredBody> body) {
  std::lock_guard lock(mutex_);
  pins_[record].swap(body);
}

void BodyStore::unpin(const Origin& record) {
  std::unique_lock lock(mutex_);
  const auto released = pins_.extract(record);
  lock.unlock();
}

void BodyStore::unpin_queue(QueueId queue) {
  std::vector<std::shared_ptr<StoredBody>> released;
  std::lock_guard lock(mutex_);
  for (auto it = pins_.lower_bound({queue}); it != pins_.end() && it->first.queue == queue;) {
    released.push_back(std::move(it->second));
    it = pins_.erase(it);
  }
}

std::vector<std::shared_ptr<StoredBody>> BodyStore::pinned() {
  std::vector<std::shared_ptr<StoredBody>> bodies;
  {
    std::lock_guard lock(mutex_);
    bodies.reserve(pins_.size());
    for (const auto& entry : pins_) bodies.push_back(entry.second);
  }
  std::sort(bodies.begin(), bodies.end());
  bodies.erase(std::unique(bodies.begin(), bodies.end()), bodies.end());
  return bodies;
}

void BodyStore::note_set_aside(const std::string& log_directory) {
  doubt_references();
  const std::lock_guard lock(mutex_);
  logs_with_set_aside_.insert(log_directory);
}

/// The records of such files cannot be verified, but ids are random, so it is enough to find them.
void BodyStore::keep_named_in(const std::string& log_directory) {
  const auto keep_all = [&] {
    for (const auto& entry : by_id_) kept_ids_.insert(entry.first);
  };
  const auto entries = files_.list(log_directory);
  if (!entries) return keep_all();
  for (const DirectoryEntry& entry : *entries) {
    if (!entry.name.ends_with(".seg.damaged") || by_id_.empty()) continue;
    const auto bytes = read_whole_file(files_, log_directory + "/" + entry.name);
    if (!bytes) return keep_all();
    for (size_t at = 0; at + sizeof(uint64_t) <= bytes->size(); ++at) {
      if (const auto id = load_le<uint64_t>(bytes->data() + at); by_id_.contains(id))
        kept_ids_.insert(id);
    }
  }
}

void BodyStore::remove_unused() {
  const std::string directory = options_.data_dir + kBodiesDirectory;
  const auto entries = files_.list(directory);
  std::unordered_map<uint64_t, std::weak_ptr<StoredBody>> unseen;
  {
    std::lock_guard lock(mutex_);
    for (const std::string& log : logs_with_set_aside_) keep_named_in(log);
    references_known_ = true;
    unseen = by_id_;
  }
  if (!entries) {
    // This says nothing about single files. Their queues wait for them under the read alarm.
    if (!unseen.empty() || entries.error() != boost::system::errc::no_such_file_or_directory)
      log_for("storage")->error("{}", read_failure_text(directory, entries.error()));
    return;
  }
  size_t kept = 0;
  for (const DirectoryEntry& entry : *entries) {
    const auto id = parse_body_name(entry.name);
    if (!id || unseen.erase(*id) > 0) continue;
    const bool persistent = BodyReference{*id}.persistent();
    if (!doubted_ || !persistent) {
      if (replicator != nullptr && persistent) replicator->body_removed({*id});
      options_.on_remover([this, id] { unlink(*id, true); });
      continue;
    }
    ++kept;
    // A follower may have the intact record that refers to it.
    if (replicator == nullptr) continue;
    if (const auto status = files_.status(directory + "/" + entry.name))
      replicator->found_body({*id, body_size_in_file(status->size_bytes)});
  }
  if (kept > 0) {
    log_for("storage")->warn(
        "{} files in {} do not belong to any message; they are kept because damaged segments or "
        "the data of unknown queues may refer to them",
        kept, directory);
  }
  for (const auto& entry : unseen) {
    const auto body = entry.second.lock();
    if (!body || !body->recovered()) continue;
    body->health = StoredBody::Health::missing_at_start;
    log_for("storage")->error("{}{} is missing; its message will be skipped{}", options_.data_dir,
                              body->reference().name(),
                              replicator != nullptr ? " unless a follower has it" : "");
  }
  missing_known_ = true;
}

bool BodyStore::may_be_missing(const StoredBody& body) const {
  return body.recovered() &&
         (!missing_known_ || body.health == StoredBody::Health::missing_at_start);
}

void BodyStore::forget(const StoredBody& body) {
  const uint64_t id = body.reference().id;
  std::lock_guard lock(mutex_);
  const auto known = by_id_.find(id);
  if (known == by_id_.end() || !known->second.expired()) return;  // open() has replaced it
  by_id_.erase(known);
  if (closed_ || (body.recovered() && !references_known_) || kept_ids_.contains(id)) return;
  if (replicator != nullptr && body.reference().persistent())
    replicator->body_removed(body.reference());
  options_.on_remover([this, id] { unlink(id, true); });
}

void BodyStore::unlink(uint64_t id, bool first_attempt) {
  const std::string path = options_.data_dir + BodyReference{id}.name();
  const FileError error = files_.unlink(path);
  if (disk_alarm()) options_.on_space_changed();
  if (!error || error == boost::system::errc::no_such_file_or_directory) return;
  if (first_attempt)
    log_for("storage")->warn("could not unlink {}: {}; the broker will try again", path,
                             error.message());
  std::lock_guard lock(mutex_);
  failed_unlinks_.push_back(id);
}

void BodyStore::retry_unlinks() {
  std::lock_guard lock(mutex_);
  for (const uint64_t id : std::exchange(failed_unlinks_, {}))
    options_.on_remover([this, id] { unlink(id, false); });
}

bool BodyStore::has_failed_unlinks() {
  std::lock_guard lock(mutex_);
  return !failed_unlinks_.empty();
}

void BodyStore::note_outcome(const std::string& failure) {
  std::lock_guard lock(mutex_);
  failure_ = failure;
  failed_at_ = std::chrono::steady_clock::now();
}

std::string BodyStore::recent_failure() {
  constexpr std::chrono::seconds kRecent{5};
  std::lock_guard lock(mutex_);
  return std::chrono::steady_clock::now() - failed_at_ < kRecent ? failure_ : "";
}

void BodyStore::close() {
  std::map<Origin, std::shared_ptr<StoredBody>> released;
  std::lock_guard lock(mutex_);
  closed_ = true;
  released.swap(pins_);
}

FileError BodyStore::make_directory() {
  if (has_directory_) return {};
  FileError error = files_.make_directory(options_.data_dir + kBodiesDirectory);
  if (error && error != boost::system::errc::file_exists) return error;
  error = files_.sync_directory(options_.data_dir);
  if (!error) has_directory_ = true;
  return error;
}

bool BodyStore::take_descriptor() {
  constexpr int kDescriptorsMax = 4;  // part of the reserve in docs/internals/budgets.md
  if (++descriptors_ <= kDescriptorsMax) return true;
  --descriptors_;
  return false;
}

}  // namespace tarry
