#pragma once

#include <functional>
#include <memory>
#include <utility>

#include "tarrymq/runtime/shard.h"

namespace tarry {

/// Calls a function at most once per turn, after the shard has polled its sockets. A TurnHook
/// cannot do that, because it runs several times in a turn if it schedules itself.
class NextTurn {
 public:
  NextTurn(Shard& shard, std::function<void()> call)
      : shard_(shard), state_(std::make_shared<State>(State{std::move(call), false})) {}

  void request() {
    if (std::exchange(state_->requested, true)) return;
    shard_.post([weak = std::weak_ptr(state_)] {
      const auto state = weak.lock();
      if (!state) return;
      state->requested = false;
      state->call();
    });
  }

 private:
  struct State {
    std::function<void()> call;
    bool requested;
  };
  Shard& shard_;
  std::shared_ptr<State> state_;
};

}  // namespace tarry
