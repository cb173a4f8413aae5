#pragma once

#include <cstdint>

#include "tarrymq/runtime/task.h"

namespace tarry {

/// Port: proves that this node still led its cluster after a request had arrived. A leader that was
/// replaced does not know it at once, and would answer by its old definitions. The proof is that
/// all followers in sync acknowledge something that was sent later, so it needs no clock. Storage
/// implements it, a single node has none, and any thread may call it.
class LeadCheck {
 public:
  /// Stands for an instant. Later ones are not smaller.
  using Mark = uint64_t;

  virtual ~LeadCheck() = default;
  /// Call it before the request takes effect, so that its own changes serve as the proof.
  virtual Mark mark() const = 0;
  virtual bool led_after(Mark mark) const = 0;
  /// Runs `task` once led_after() holds, which on a replaced leader is never. It runs on any thread
  /// and under a lock, so it may only post work elsewhere.
  virtual void when_led_after(Mark mark, Task task) = 0;
};

}  // namespace tarry
