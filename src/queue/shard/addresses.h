#pragma once

#include <boost/unordered/unordered_flat_map.hpp>
#include <functional>
#include <memory>
#include <vector>

#include "queue/shard/remote_batch.h"

namespace tarry {

/// Says where one shard's answers to a connection go. A Requester names the shard that the
/// connection was on when it asked, so each shard keeps the new address of those that have moved.
/// ConnectionHome documents the functions, and the README of session describes a move.
class Addresses {
 public:
  Addresses(QueueShard& home, RemoteBatches& batches) : home_(home), batches_(batches) {}

  /// All shards of the broker, including this one.
  std::vector<QueueShard*> shards;

  /// Returns the batch that takes answers to `to`, or null if they go to a sink of this shard.
  RemoteBatch* batch_for(const Requester& to) {
    ConnectionHome* at = to.home;
    if (const auto found = moved_.find(to.connection.value); found != moved_.end()) {
      if (found->second.home == nullptr) return &held(found->second);
      at = found->second.home;
    }
    return at == &home_ ? nullptr : &batches_.to(*at);
  }

  void hold_answers(ConnectionId id, Task then);
  void follow_commands(QueueShard& to, Task then);
  void claim_answers(ConnectionId id);
  void forget(ConnectionId id);

 private:
  struct Address {
    QueueShard* home = nullptr;         // null while the connection moves
    std::unique_ptr<RemoteBatch> held;  // the answers of that time, if there are any
  };
  RemoteBatch& held(Address& address);
  void send_held(Address& address, QueueShard& to);
  /// Runs `step` on each other shard, behind all that this one has sent there.
  void tell_others(const std::function<void(Addresses&)>& step);
  /// Does the same, and then runs `then` on `to`, behind all that those shards have sent there.
  void ask_others(const std::function<void(Addresses&)>& step, QueueShard& to, Task then);

  QueueShard& home_;
  RemoteBatches& batches_;
  boost::unordered_flat_map<uint64_t, Address> moved_;  // by connection, until it closes
};

}  // namespace tarry
