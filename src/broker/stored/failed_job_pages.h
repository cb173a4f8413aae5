#pragma once

#include <map>
#include <mutex>
#include <string>
#include <string_view>

#include "tarrymq/queue/dead_letter_sink.h"
#include "tarrymq/storage/definition_store.h"

namespace tarry {

/// Keeps the pages in which queues remember their failed jobs (job-spec 28). Like the audit record,
/// they are parameters of the vhost "". Those of a deleted queue have the id of its trash. The
/// first three functions belong to the start, and any thread may call the others.
class StoredFailedJobs {
 public:
  static constexpr std::string_view kComponent = "tarry-failed-jobs";

  /// Takes a stored parameter at the start. Returns false if its name is not that of a page.
  bool restore(std::string_view name, std::string value);
  void note_queue(QueueId queue);
  /// Erases the pages of the queues that have not been noted.
  void erase_unused(DefinitionBatch& batch);
  /// Hands over what the start has found, once.
  FailedJobPages take(QueueId queue);
  void put(QueueId queue, FailedJobPages pages);
  /// Gives the pages that nobody has taken another id, or erases them if that is 0.
  void move(QueueId from, QueueId to, DefinitionBatch& batch);
  static DefinitionBatch batch_of(QueueId queue, const FailedJobPages& pages);

 private:
  std::mutex mutex_;
  std::map<uint64_t, FailedJobPages> unused_, by_queue_;
};

}  // namespace tarry
