#pragma once

#include <array>
#include <cstddef>
#include <memory>
#include <utility>

namespace tarry {

/// Holds a constant value that many objects have in common, such as the settings of queues. It
/// shares its memory with an equal one among the last few that its thread has made. Any thread may
/// read or copy it.
template <class T>
class SharedValue {
 public:
  /// Stands for T{}, and takes no memory.
  SharedValue() = default;
  explicit SharedValue(T value) {
    if (value == **this) return;
    thread_local std::array<std::weak_ptr<const T>, 8> recent;
    thread_local size_t oldest = 0;
    for (const auto& one : recent) {
      value_ = one.lock();
      if (value_ && *value_ == value) return;
    }
    value_ = std::make_shared<const T>(std::move(value));
    recent[oldest] = value_;
    oldest = (oldest + 1) % recent.size();
  }

  const T& operator*() const {
    static const T none{};
    return value_ ? *value_ : none;
  }
  const T* operator->() const { return &**this; }

 private:
  std::shared_ptr<const T> value_;
};

}  // namespace tarry
