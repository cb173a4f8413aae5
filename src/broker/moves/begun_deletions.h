#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "tarrymq/queue/trash.h"
#include "tarrymq/storage/definition_store.h"

namespace tarry {

/// The notes of queues that have begun to fill their trash for a deletion. The end of the queue
/// erases its note, so a start finds only those of interrupted deletions. They are stored like the
/// audit record. Its owner guards it.
class BegunDeletions {
 public:
  static constexpr std::string_view kComponent = "tarry-deletions";

  // -- The start

  /// Returns false if this is no note.
  bool restore(std::string_view name, std::string_view value);
  void note_queue(QueueId id, const QueueIdentity& queue);
  void erase_unused(DefinitionBatch& batch);

  void begin(QueueId id, const QueueIdentity& queue, BegunDeletion deletion, bool was_interrupted,
             DefinitionBatch& batch);
  /// Erases the queue's note, if it has one.
  void end(const QueueIdentity& queue, DefinitionBatch& batch);
  std::optional<BegunDeletion> interrupted(const QueueIdentity& queue) const;
  /// Lists the interrupted deletions.
  void list(const std::string& vhost, std::vector<TrashFinding>& out) const;

 private:
  using Name = std::pair<std::string, std::string>;  // of a vhost and a queue
  struct Note {
    QueueId id;
    BegunDeletion deletion;
    bool is_interrupted = false;
  };
  static std::string text_of(const Name& name, const BegunDeletion& deletion);
  void keep(const QueueIdentity& queue, const Note& note);

  std::map<uint64_t, BegunDeletion> unused_;  // by queue id, during the start
  std::map<Name, Note> notes_;
};

}  // namespace tarry
