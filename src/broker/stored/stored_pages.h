#pragma once

#include <map>
#include <mutex>
#include <string>
#include <string_view>

#include "tarrymq/queue/dead_letter_sink.h"
#include "tarrymq/storage/definition_store.h"

namespace tarry {

/// Keeps the pages in which queues remember their failed jobs (job-spec 28) or their imports
/// (job-spec 31). Like the audit record, they are parameters of the vhost "". The failed jobs of a
/// deleted queue have the id of its trash. The first three functions belong to the start, and any
/// thread may call the others.
class StoredPages {
 public:
  StoredPages(std::string_view component, bool are_expendable)
      : component_(component), are_expendable_(are_expendable) {}

  /// Takes a stored parameter at the start. Returns false if it is none of these pages.
  bool restore(std::string_view component, std::string_view name, std::string value);
  void note_queue(QueueId queue);
  /// Erases the pages of the queues that have not been noted.
  void erase_unused(DefinitionBatch& batch);
  /// Hands over what the start has found, once.
  QueuePages take(QueueId queue);
  void put(QueueId queue, QueuePages pages);
  /// Gives the pages that nobody has taken another id, or erases them if that is 0.
  void move(QueueId from, QueueId to, DefinitionBatch& batch);
  DefinitionBatch batch_of(QueueId queue, const QueuePages& pages) const;

 private:
  std::string key_of(uint64_t queue, uint64_t page) const;

  const std::string_view component_;
  const bool are_expendable_;
  std::mutex mutex_;
  std::map<uint64_t, QueuePages> unused_, by_queue_;
};

}  // namespace tarry
