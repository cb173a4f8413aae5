#pragma once
// How the writers of properties and tables append integers.
#include <string>

#include "tarrymq/runtime/bytes.h"

namespace tarry {

/// Appends `value` in network byte order (AMQP 4.2.5).
template <class Integer>
void append_be(std::string& out, Integer value) {
  std::byte bytes[sizeof value];
  store_be(bytes, value);
  out.append(as_text(bytes));
}

/// Reserves the size, lets `content` append, and then fills the size in.
template <class Content>
void put_measured(std::string& out, Content&& content) {
  const size_t at = out.size();
  append_be(out, uint32_t{0});
  content();
  store_be(reinterpret_cast<std::byte*>(out.data()) + at,
           static_cast<uint32_t>(out.size() - at - 4));
}

}  // namespace tarry
