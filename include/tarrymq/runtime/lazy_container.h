#pragma once

#include <cstddef>
#include <memory>

namespace tarry {

/// A container that takes one word until it is first used. Most queues never need theirs, and a
/// broker may have a hundred thousand queues.
template <class Container>
class LazyContainer {
 public:
  size_t size() const { return container_ ? container_->size() : 0; }
  bool empty() const { return size() == 0; }
  void clear() { container_.reset(); }
  template <class Key>
  bool contains(const Key& key) const {
    return container_ && container_->contains(key);
  }

  /// Returns the container, or an empty one.
  const Container& view() const {
    static const Container none{};
    return container_ ? *container_ : none;
  }
  /// Returns the container, and creates it if necessary.
  Container& get() {
    if (!container_) container_ = std::make_unique<Container>();
    return *container_;
  }

 private:
  std::unique_ptr<Container> container_;
};

}  // namespace tarry
