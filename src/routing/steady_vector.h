#pragma once

#include <cstddef>
#include <memory>
#include <vector>

namespace tarry {

/// A sequence that never copies many elements to grow, because it keeps them in chunks. Unlike a
/// std::deque, it is as small as a vector while it is short, and its chunks are large enough for a
/// fast scan. Its owner's lock guards it.
template <class Value>
class SteadyVector {
 public:
  bool empty() const { return first_.empty(); }
  size_t size() const {
    return later_ ? later_->size() * kChunk + later_->back().size() : first_.size();
  }
  Value& operator[](size_t i) {
    return i < kChunk ? first_[i] : (*later_)[i / kChunk - 1][i % kChunk];
  }
  const Value& operator[](size_t i) const {
    return i < kChunk ? first_[i] : (*later_)[i / kChunk - 1][i % kChunk];
  }
  Value& back() { return last_chunk().back(); }

  void push_back(const Value& value) {
    if (last_chunk().size() == kChunk) {
      if (!later_) later_ = std::make_unique<std::vector<Chunk>>();
      later_->emplace_back();
    }
    last_chunk().push_back(value);
  }

  void pop_back() {
    Chunk& last = last_chunk();
    last.pop_back();
    if (last.size() < last.capacity() / 4) last.shrink_to_fit();
    if (!last.empty() || !later_) return;
    later_->pop_back();
    if (later_->empty()) later_.reset();
  }

  template <class Visit>
  void for_each(Visit&& visit) const {
    const Chunk* chunk = &first_;
    for (size_t next = 0;; chunk = &(*later_)[next++]) {
      for (const Value& value : *chunk) visit(value);
      if (!later_ || next == later_->size()) return;
    }
  }

 private:
  static constexpr size_t kChunk = 4096;
  using Chunk = std::vector<Value>;

  Chunk& last_chunk() { return later_ ? later_->back() : first_; }

  Chunk first_;
  std::unique_ptr<std::vector<Chunk>> later_;  // null while the first chunk is enough
};

}  // namespace tarry
