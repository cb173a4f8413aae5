#pragma once

#include <map>
#include <mutex>
#include <optional>
#include <string>
#include <string_view>

#include "tarrymq/queue/ttl_history.h"
#include "tarrymq/runtime/ids.h"
#include "tarrymq/storage/definition_store.h"

namespace tarry {

class Registry;
struct QueueEntry;
struct QueueIdentity;

/// Keeps the TtlHistory of each durable queue whose TTL a policy has decided at some time. They are
/// parameters of the vhost "". A queue stores its history after the policy, so a crash can come
/// between the two. A queue without a history has therefore only had its declared TTL.
///
/// restore(), note_queue() and erase_unused() belong to the start. Any thread may call the others.
class StoredTtls {
 public:
  static constexpr std::string_view kComponent = "tarry-ttls";

  /// Takes a stored parameter. Returns false if it is no history.
  bool restore(std::string_view name, const std::string& value);
  void note_queue(const Registry& registry, QueueId id, const QueueIdentity& identity,
                  const QueueEntry& entry);
  /// Erases the histories of the queues that have not been noted.
  void erase_unused(DefinitionBatch& batch);
  /// Hands over what the start has found, once.
  std::optional<TtlHistory> take(QueueId queue);

  static std::string key_of(QueueId queue);
  static std::optional<TtlHistory> parse(const std::string& value);
  static void put(QueueId queue, const TtlHistory& ttls, DefinitionBatch& batch);
  /// Adds the history of a new queue, if it needs one.
  static void put_first(const Registry& registry, const QueueEntry& entry, DefinitionBatch& batch);

 private:
  std::mutex mutex_;
  std::map<uint64_t, TtlHistory> unused_, by_queue_;
};

}  // namespace tarry
