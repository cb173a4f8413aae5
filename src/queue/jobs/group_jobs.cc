#include "queue/jobs/group_jobs.h"

#include <algorithm>
#include <utility>

#include "queue/flow/flow.h"
#include "queue/jobs/waiting_action.h"
#include "tarrymq/queue/trash.h"

namespace tarry {
namespace {

constexpr size_t kGroupStepsAtOnce = 512;

class GroupJob : public QueueJob {
 public:
  GroupJob(const QueueParts& parts, GroupsDone done)
      : QueueJob(parts.queue, parts.lanes), parts_(parts), done_(std::move(done)) {}

  bool step() final {
    Flow* flow = queue_.flow;
    if (!flow || !flow->has_groups())
      answer_.error = PeerError::precondition_failed(queue_.label(" has no groups"));
    bool finished = answer_.error.has_value();
    if (!finished) flow->follow_changes();
    if (!finished) flow->with_groups([&](Groups& groups) { finished = advance(groups); });
    if (!finished && (answer_.error = stalled_by_disk())) finished = true;
    if (finished) finish();
    return finished;
  }
  void queue_gone() final {
    answer_.error = queue_.gone_error();
    done_(std::move(answer_));
  }

 protected:
  /// Returns true when the answer is complete.
  virtual bool advance(Groups& groups) = 0;
  virtual void finish() { done_(std::move(answer_)); }

  const QueueParts parts_;
  GroupAnswer answer_;

 private:
  const GroupsDone done_;
};

class GroupListing final : public GroupJob {
 public:
  GroupListing(const QueueParts& parts, GroupQuery query, GroupsDone done)
      : GroupJob(parts, std::move(done)), query_(std::move(query)) {}

 private:
  static uint64_t size_of(const GroupLook& one) { return one.ready + one.unacked + one.delayed; }
  static bool larger(const GroupLook& a, const GroupLook& b) {
    return size_of(a) != size_of(b) ? size_of(a) > size_of(b) : a.key < b.key;
  }

  bool advance(Groups& groups) override {
    GroupTurns& turns = groups.turns();
    std::vector<GroupLook>& largest = answer_.groups;
    if (query_.key) largest = {turns.look_at(*query_.key)};
    if (query_.key || query_.count == 0) return true;
    if (std::exchange(index_number_, queue_.flow->index_number()) != index_number_) {
      largest.clear();
      slot_ = 0;
    }
    const size_t most = std::min(query_.count, kGroupsListedMax);
    for (size_t n = 0; slot_ < turns.slot_count(); ++slot_, ++n) {
      if (n == kGroupStepsAtOnce) {
        again();
        return false;
      }
      auto look = turns.look_at_slot(slot_, largest.size() == most ? size_of(largest.back()) : 1);
      if (!look || (query_.state && look->state != *query_.state)) continue;
      if (largest.size() == most && !larger(*look, largest.back())) continue;
      // A group may have been forgotten and have come back in a later slot.
      std::erase_if(largest, [&](const GroupLook& one) { return one.key == look->key; });
      largest.insert(std::ranges::lower_bound(largest, *look, larger), std::move(*look));
      if (largest.size() > most) largest.pop_back();
    }
    // Otherwise an operator could not find a key that has its own settings and no messages.
    const auto& exceptions = queue_.flow->settings().exceptions;
    if (!exceptions) return true;
    for (const auto& [key, exception] : *exceptions) {
      if (largest.size() == most) break;
      GroupLook look = turns.look_at(key);
      if (size_of(look) == 0 && look.state == query_.state.value_or(look.state))
        largest.push_back(std::move(look));
    }
    return true;
  }

  const GroupQuery query_;
  uint64_t index_number_ = 0;
  size_t slot_ = 0;
};

/// The group is held meanwhile, or dropping a retry would let its successors go.
class GroupPurge final : public GroupJob {
 public:
  GroupPurge(const QueueParts& parts, std::string key, uint64_t messages_max, GroupsDone done)
      : GroupJob(parts, std::move(done)), key_(std::move(key)), messages_max_(messages_max) {}

 private:
  enum class State : uint8_t { sorting, waiting_ones, ready_ones, barrier };

  bool advance(Groups& groups) override {
    if (state_ == State::barrier || key_.empty()) return durable_ || key_.empty();
    groups.turns().set_purging(key_, true);
    if (state_ == State::waiting_ones || !groups.all_sorted()) return false;
    if (parts_.retries.has_undecided_from(asked_ms_)) return false;
    const GroupLook look = groups.turns().look_at(key_);
    if (state_ == State::sorting && look.ready + look.delayed > messages_max_) {
      answer_.error = queue_.grown_error();
      return true;
    }
    if (std::exchange(state_, State::ready_ones) == State::sorting && look.delayed > 0) {
      drop_waiting();
      return false;
    }
    if (!left_) begin_ready_ones(look.ready);
    if (!parts_.work.may_step()) return false;
    const uint64_t most = std::min<uint64_t>(*left_, kGroupStepsAtOnce);
    const uint64_t dropped = groups.take_ready(key_, most, [this](Lane& lane, const Run& run) {
      parts_.dead_letters.purge_run(lane, run, answer_.removed_ms);
    });
    parts_.work.count_steps(dropped);
    answer_.purged += dropped;
    *left_ -= dropped;
    again();
    if (dropped == most && *left_ > 0) return false;
    state_ = State::barrier;
    wait_for_barrier();
    return durable_;
  }

  /// Their number is fixed, because publishers must not keep the purge going.
  void begin_ready_ones(uint64_t ready) {
    left_ = std::min(ready, messages_max_ - std::min(messages_max_, answer_.purged));
    answer_.removed_ms = asked_ms_;
    const QueueFigures& figures = queue_.figures();
    const uint64_t fitting =
        fitting_in_trash(parts_.dead_letters.room_in_trash(TrashKind::discarded),
                         figures[Figure::ready], figures[Figure::ready_bytes]);
    answer_.kept = std::max(answer_.kept, std::min(answer_.kept + *left_, fitting));
  }

  void finish() override {
    answer_.kept = std::min(answer_.kept, answer_.purged);
    if (queue_.flow)
      queue_.flow->with_groups([&](Groups& groups) { groups.turns().set_purging(key_, false); });
    again();
    GroupJob::finish();
  }

  void drop_waiting() {
    state_ = State::waiting_ones;
    WaitingOrder order{WaitingAct::drop, MessageFilter{}};
    order.filter->group = key_;
    order.purges = order.to_trash = true;
    order.removed_ms = asked_ms_;
    order.limit = messages_max_;
    const auto dropped = [this, alive = weak_from_this()](const WaitingOutcome& outcome) {
      if (alive.expired()) return;
      answer_.purged += outcome.affected;
      answer_.kept = outcome.kept;
      answer_.error = outcome.error;
      state_ = State::ready_ones;
      again();
    };
    parts_.jobs.start(std::make_shared<WaitingAction>(parts_, std::move(order), dropped));
  }

  const std::string key_;
  const uint64_t messages_max_;
  const uint64_t asked_ms_ = queue_.now_ceil_ms();
  State state_ = State::sorting;
  std::optional<uint64_t> left_;
};

}  // namespace

void start_group_listing(const QueueParts& parts, GroupQuery query, GroupsDone done) {
  parts.jobs.start(std::make_shared<GroupListing>(parts, std::move(query), std::move(done)));
}

void start_group_purge(const QueueParts& parts, std::string key, uint64_t messages_max,
                       GroupsDone done) {
  parts.jobs.start(
      std::make_shared<GroupPurge>(parts, std::move(key), messages_max, std::move(done)));
}

}  // namespace tarry
