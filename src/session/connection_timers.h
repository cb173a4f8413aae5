#pragma once

#include <boost/intrusive/list.hpp>

#include "tarrymq/runtime/timer_wheel.h"

namespace tarry {

class ConnectionImpl;

/// A timer of a connection or of one of its channels. It fires on the shard that the connection is
/// on by then. tools/check_style allows no other kind in this module.
class ConnectionTimer : public boost::intrusive::list_base_hook<
                            boost::intrusive::link_mode<boost::intrusive::auto_unlink>> {
 public:
  ConnectionTimer(ConnectionImpl& connection, std::function<void()> on_due)
      : connection_(connection), timer_(std::move(on_due)) {}

  void schedule_at(SteadyTime due);  // both in connection_impl.h
  void schedule_in(int64_t ms);
  bool scheduled() const { return timer_.scheduled(); }
  SteadyTime due() const { return timer_.due(); }
  void cancel() { timer_.cancel(); }

 private:
  ConnectionImpl& connection_;
  Timer timer_;
};

/// A timer joins its connection's set when it is scheduled. Either may be destroyed first.
using ConnectionTimers =
    boost::intrusive::list<ConnectionTimer, boost::intrusive::constant_time_size<false>>;

}  // namespace tarry
