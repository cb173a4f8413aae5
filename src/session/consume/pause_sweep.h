#pragma once

#include <boost/intrusive/list.hpp>
#include <cstdint>

#include "session/consume/consumer.h"
#include "tarrymq/runtime/slices.h"

namespace tarry {

inline constexpr int64_t kSweptAtOnce = 128, kStepsOfSweep = kSweptAtOnce * Slice::kStepsOfCommand;

/// Keeps track of the consumers whose queues have not been told that a reason to pause has come or
/// gone. They are told a few at a time. If the reason changes back meanwhile, only those that were
/// told have to be told again. A consumer leaves the sweep by unlinking its hook.
template <ChannelConsumer::SweepHook ChannelConsumer::*Hook>
class PauseSweep {
 public:
  bool finished() const { return untold_.empty(); }
  /// The reason has come or gone.
  void turn_around() { untold_.swap(told_); }
  /// The consumer's queue knows the present state. This also adds a new consumer.
  void note_told(ChannelConsumer& consumer) {
    (consumer.*Hook).unlink();
    told_.push_back(consumer);
  }
  /// Calls `tell`, which must call note_told(), for up to kSweptAtOnce consumers.
  template <class F>
  void advance(F tell) {
    for (int64_t n = 0; n < kSweptAtOnce && !finished(); ++n) tell(untold_.front());
  }

 private:
  using List = boost::intrusive::list<
      ChannelConsumer,
      boost::intrusive::member_hook<ChannelConsumer, ChannelConsumer::SweepHook, Hook>,
      boost::intrusive::constant_time_size<false>>;
  List told_, untold_;
};

}  // namespace tarry
