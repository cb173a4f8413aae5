#pragma once

#include <atomic>
#include <mutex>
#include <shared_mutex>

#include "tarrymq/runtime/invariant.h"

namespace tarry {

/// A shared mutex that knows whether the calling thread holds it, and aborts if a check fails. A
/// thread must not hold two of them at once. Without `kIsChecked` it is a plain shared mutex.
template <bool kIsChecked>
class CheckedMutex {
 public:
  void lock() { mutex_.lock(), count(exclusive_holds_, 1); }
  void unlock() { count(exclusive_holds_, -1), mutex_.unlock(); }
  void lock_shared() { mutex_.lock_shared(), count(shared_holds_, 1); }
  void unlock_shared() { count(shared_holds_, -1), mutex_.unlock_shared(); }
  bool try_lock_shared() {
    const bool is_held = mutex_.try_lock_shared();
    if (is_held) count(shared_holds_, 1);
    return is_held;
  }

  /// The start and the end of the broker have the registry to themselves, and need no lock.
  void set_required(bool is_required) { is_required_ = is_required; }
  void check_held() const {
    if (kIsChecked && is_required_) TARRY_INVARIANT(shared_holds_ + exclusive_holds_ > 0);
  }
  void check_exclusive() const {
    if (kIsChecked && is_required_) TARRY_INVARIANT(exclusive_holds_ > 0);
  }

 private:
  static void count(int& holds, int change) {
    if (kIsChecked) holds += change;
  }

  static inline thread_local int shared_holds_ = 0, exclusive_holds_ = 0;
  std::shared_mutex mutex_;
  std::atomic<bool> is_required_ = false;
};

#ifdef TARRY_CHECKED_LOCKS
using RegistryMutex = CheckedMutex<true>;
#else
using RegistryMutex = CheckedMutex<false>;
#endif

/// A part of the registry. Reading it needs the lock, and changing it needs the exclusive lock.
template <class T>
class Guarded {
 public:
  explicit Guarded(const RegistryMutex& mutex) : mutex_(mutex) {}

  const T& operator*() const { return mutex_.check_held(), value_; }
  const T* operator->() const { return &**this; }
  T& changed() { return mutex_.check_exclusive(), value_; }

 private:
  const RegistryMutex& mutex_;
  T value_{};
};

}  // namespace tarry
