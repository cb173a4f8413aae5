#pragma once

#include <algorithm>
#include <boost/intrusive/list.hpp>
#include <boost/intrusive/set.hpp>
#include <cstdint>
#include <functional>
#include <list>
#include <map>
#include <memory>
#include <optional>
#include <unordered_map>
#include <vector>

#include "queue/consumers/workload.h"
#include "tarrymq/queue/failures.h"
#include "tarrymq/queue/queue_handle.h"
#include "tarrymq/runtime/connection_memory.h"
#include "tarrymq/runtime/lazy_container.h"

namespace tarry {

/// A consumer as its queue keeps it.
struct Consumer {
  ConsumeRequest request;
  uint64_t serial = 0;         // The queue numbers its consumers from 1.
  uint32_t outstanding = 0;    // deliveries that it has not settled
  uint32_t committing = 0;     // of those, the ones that a commit is about to settle
  uint32_t credit = 0;         // deliveries that its channel has granted, if it is channel-limited
  uint32_t allowance = UINT32_MAX;  // A resting worker has 0, or 1 for a probe (flow-spec 49).
  bool credit_wanted = false;  // the channel has been asked for credit
  OverdueTags overdue;         // They are not in `outstanding`.
  Workload workload;           // It stays empty without acknowledgements.
  bool paused = false;
  bool active = true;  // false while it stands by, or hands over to another single active one
  /// These bytes are on their way to a connection on another shard. Their limit bounds the mail of
  /// a busy shard.
  uint64_t travelling_bytes = 0;
  /// Small batches leave without a report of their arrival. They count with a later one.
  uint64_t uncounted_bytes = 0;

  // These belong to the current pass.
  std::vector<Delivery> batch;
  uint64_t batch_bytes = 0;

  MemoryClaim charge{connection_memory.output};
  void update_charge() {
    charge.set_whole_kib(travelling_bytes + batch.capacity() * sizeof(Delivery));
  }

  ConsumerId id() const { return request.consumer; }
  ConsumerInfo info() const;
  /// This is its priority, except that a hung consumer comes after all others (job-spec 24).
  int64_t rank() const { return request.priority - (overdue.hung ? int64_t{1} << 32 : 0); }
  static constexpr uint64_t kTravellingBytesMax = 1 << 20;
  bool prefetch_counts() const { return request.prefetch != 0 && !request.no_ack; }
  uint32_t held() const { return outstanding - committing; }
  uint32_t room_in_prefetch() const {
    if (overdue.count >= OverdueTags::kCountMax) return 0;
    if (!prefetch_counts()) return UINT32_MAX;
    return request.prefetch - std::min(request.prefetch, held() + overdue.count);
  }
  /// Returns how many more messages it may get, whatever their size.
  uint32_t capacity() const;
  /// Returns true if it could take a message, given credit from its channel.
  bool would_take() const;
  /// Returns true if it can take a message, or lacks only an answer from its connection's shard.
  bool has_room() const;

  /// Consumers links those of one priority that have capacity. Both are null for the others.
  struct Ring {
    Consumer* next = nullptr;
    Consumer* previous = nullptr;
  } ring;
  using Unlinking = boost::intrusive::link_mode<boost::intrusive::auto_unlink>;
  using RankHook = boost::intrusive::set_member_hook<Unlinking>;
  using ListHook = boost::intrusive::list_member_hook<Unlinking>;
  RankHook on_standby, in_need_of_credit;
  ListHook holding_credit, held_up;
  bool found_full = false;  // by any_has_room(), since its latest change
};

/// Decides which consumer gets the next message. Those of the highest priority that have capacity
/// take turns, unless the queue has a single active consumer. Only infos(), take_all(), ages(),
/// holder_of(), held_by(), report_room() and the callers of all() look at every consumer; any other
/// step is O(1) or O(log n).
class Consumers {
 public:
  /// With `preemptive`, a consumer of a higher priority takes over from the single active one.
  explicit Consumers(bool single_active, bool preemptive = false)
      : single_active_(single_active), preemptive_(preemptive) {}
  Consumers(const Consumers&) = delete;
  Consumers& operator=(const Consumers&) = delete;

  size_t count() const { return all_.size(); }
  const std::list<Consumer>& all() const { return all_; }
  std::list<Consumer>& all() { return all_; }
  bool idle() const { return all_.empty() && leavers_.empty() && !room_awaited(); }
  bool exclusive() const { return all_.size() == 1 && all_.front().request.exclusive; }
  /// The caller must make sure that an exclusive consumer is the only one.
  Consumer& add(ConsumeRequest request);
  Consumer* find(ConsumerId id);
  uint64_t added_count() const { return added_count_; }
  /// A single active consumer is succeeded by the oldest one of the highest priority. That happens
  /// only when all its deliveries are settled, or those that come back would be out of order.
  void remove(ConsumerId id);
  /// Removes all consumers, and returns them in order of age.
  std::list<Consumer> take_all();
  /// `count` deliveries of a consumer that has left were settled.
  void settled_after_leaving(ConsumerId id, uint32_t count);
  void allow(Consumer& consumer, uint32_t allowance) {
    if (std::exchange(consumer.allowance, allowance) != allowance) refresh(consumer);
  }
  void set_overdue(ConsumerId id, OverdueTags tags);
  /// Returns the name of a consumer that has unsettled deliveries, even if it has left.
  std::string_view name_of(ConsumerId id);
  /// Returns the workload of basic.get for the id 0, or of a consumer that has left, or null.
  Workload* other_workload(ConsumerId id);
  std::optional<MessageHolder> holder_of(uint8_t lane, const Position& position) const;
  Workload* workload_of(ConsumerId id) {
    return find(id) ? &find(id)->workload : other_workload(id);
  }
  HeldMessages held_by(ConnectionId connection) const;
  /// The earliest times of all workloads.
  struct Ages {
    uint64_t oldest_ms = UINT64_MAX, busy_since_ms = UINT64_MAX;
    std::string_view busiest{};  // the name of the consumer that `busy_since_ms` is about
    uint64_t buffered_since_ms = UINT64_MAX;
  };
  Ages ages() const;

  /// Returns the consumer to serve, or null. It stays until it is rotated or loses its capacity.
  Consumer* next() const { return rings_.empty() ? nullptr : rings_.begin()->second; }
  bool any_has_room();
  /// Returns true if `consumer` is the only one of its priority that has capacity.
  bool alone(const Consumer& consumer) const { return consumer.ring.next == &consumer; }
  /// The next one of its priority is served first.
  void rotate(Consumer& consumer);
  /// Call this after changing anything that capacity() depends on, or `credit_wanted`.
  void refresh(Consumer& consumer);
  /// Skips a consumer that has had its share of this pass, until refresh().
  void set_aside(Consumer& consumer);

  std::vector<ConsumerInfo> infos() const;
  size_t channel_limited_count() const { return channel_limited_count_; }
  void set_channel_limited(Consumer& consumer, bool limited);
  /// Returns a consumer with credit that it cannot use, or null.
  Consumer* next_with_spare_credit(bool queue_has_ready);
  /// Returns a consumer of the highest priority that lacks only credit and has not asked for it.
  Consumer* next_in_need_of_credit() { return needy_.empty() ? nullptr : &*needy_.begin(); }

  // These three serve QueueHandle::await_room().
  using RoomWaiter = std::weak_ptr<const std::function<void(uint32_t)>>;
  void await_room(RoomWaiter waiter);
  bool room_awaited() const { return room_waiters_ != nullptr; }
  void report_room(uint64_t most);

 private:
  struct HigherPriority {
    bool operator()(const Consumer& a, const Consumer& b) const { return a.rank() > b.rank(); }
  };
  /// Consumers of one priority keep the order in which they were inserted.
  template <Consumer::RankHook Consumer::*Hook>
  using Ranking = boost::intrusive::multiset<
      Consumer, boost::intrusive::member_hook<Consumer, Consumer::RankHook, Hook>,
      boost::intrusive::compare<HigherPriority>, boost::intrusive::constant_time_size<false>>;
  template <Consumer::ListHook Consumer::*Hook>
  using Line =
      boost::intrusive::list<Consumer,
                             boost::intrusive::member_hook<Consumer, Consumer::ListHook, Hook>,
                             boost::intrusive::constant_time_size<false>>;

  void sort_by_credit(Consumer& consumer);
  void enlist(Consumer& consumer);
  void unlist(Consumer& consumer);
  void choose_active();
  void review_active();

  const bool single_active_, preemptive_;
  std::list<Consumer> all_;  // in order of age
  std::unordered_map<ConsumerId, std::list<Consumer>::iterator> by_id_;
  Ranking<&Consumer::on_standby> standby_;  // wait to become the single active consumer
  Ranking<&Consumer::in_need_of_credit> needy_;
  Line<&Consumer::holding_credit> able_holders_, unable_holders_;  // by would_take()
  Line<&Consumer::held_up> held_up_;  // has all that would take a message, but are in no ring
  std::map<int64_t, Consumer*, std::greater<>> rings_;  // front of each non-empty ring
  size_t channel_limited_count_ = 0;
  uint64_t added_count_ = 0;
  ConsumerId chosen_;  // the single active consumer, which may have left
  struct Leaver {
    std::string name, tag;
    uint16_t channel = 0;
    uint32_t unsettled = 0;
    Workload workload;
  };
  LazyContainer<std::unordered_map<ConsumerId, Leaver>> leavers_;
  std::unique_ptr<Workload> gets_;
  std::unique_ptr<std::vector<RoomWaiter>> room_waiters_;
};

}  // namespace tarry
