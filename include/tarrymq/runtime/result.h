#pragma once

#include <boost/system/error_code.hpp>
#include <cstdlib>
#include <new>
#include <type_traits>
#include <utility>

namespace tarry {

/// These choose the side of a Result when its argument would fit both.
inline constexpr struct AsValue {
} kAsValue;
inline constexpr struct AsError {
} kAsError;

template <class Argument, class Side, class OtherSide>
concept FitsOnly =
    std::is_convertible_v<Argument, Side> && !std::is_constructible_v<OtherSide, Argument>;

/// A value or an error. `E` is a module's error enum (registered as a boost error code) or, for
/// what a peer did wrong, a struct of its own. It stands in for C++23's std::expected. Boost's
/// result instantiates about 40 functions for each type, which is 8 % of a large module's build.
template <class T, class E = boost::system::error_code>
class [[nodiscard]] Result {
 public:
  Result() : Result(kAsValue) {}
  template <FitsOnly<T, E> A = T>
  Result(A&& value) : value_(std::forward<A>(value)), has_value_(true) {}
  template <FitsOnly<E, T> A = E, class = void>  // Tells the two apart if T is E.
  Result(A&& error) : error_(std::forward<A>(error)), has_value_(false) {}
  template <class... A>
  Result(AsValue, A&&... parts) : value_(std::forward<A>(parts)...), has_value_(true) {}
  template <class... A>
  Result(AsError, A&&... parts) : error_(std::forward<A>(parts)...), has_value_(false) {}

  Result(const Result& other) requires std::is_copy_constructible_v<T>
      : has_value_(other.has_value_) {
    has_value_ ? void(new (&value_) T(other.value_)) : void(new (&error_) E(other.error_));
  }
  Result(Result&& other) noexcept : has_value_(other.has_value_) {
    has_value_ ? void(new (&value_) T(std::move(other.value_)))
               : void(new (&error_) E(std::move(other.error_)));
  }
  Result& operator=(Result other) noexcept {
    this->~Result();
    new (this) Result(std::move(other));
    return *this;
  }
  ~Result() { has_value_ ? value_.~T() : error_.~E(); }

  bool has_value() const { return has_value_; }
  explicit operator bool() const { return has_value_; }
  T& operator*() & { return *operator->(); }
  const T& operator*() const& { return *operator->(); }
  T operator*() && { return std::move(*operator->()); }  // A reference would dangle in a loop.
  T* operator->() {
    if (!has_value_) std::abort();
    return &value_;
  }
  const T* operator->() const { return const_cast<Result*>(this)->operator->(); }
  /// Returns an empty error if there is a value.
  E error() const { return has_value_ ? E() : error_; }

 private:
  union {
    T value_;
    E error_;
  };
  bool has_value_;
};

/// Success or an error.
template <class E>
class [[nodiscard]] Result<void, E> {
 public:
  Result() = default;
  template <class A = E>
  requires std::is_convertible_v<A, E> Result(A&& error)
      : error_(std::forward<A>(error)), has_value_(false) {}

  bool has_value() const { return has_value_; }
  explicit operator bool() const { return has_value_; }
  E error() const { return error_; }

 private:
  E error_{};
  bool has_value_ = true;
};

}  // namespace tarry
