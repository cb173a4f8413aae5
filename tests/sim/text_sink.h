#pragma once

#include <cstddef>
#include <string>

namespace tarry::sim {

/// Collects encoded frames in a string.
struct TextSink {
  std::string text;
  std::byte* append(size_t size) {
    const size_t at = text.size();
    text.resize(at + size);
    return reinterpret_cast<std::byte*>(text.data()) + at;
  }
};

}  // namespace tarry::sim
