#include "tarrymq/amqp/delivered_header.h"

#include <array>
#include <utility>

#include "tarrymq/amqp/extended_header.h"
#include "tarrymq/amqp/method_writer.h"
#include "tarrymq/amqp/properties.h"

namespace tarry {

ByteSpan rewrite_delivered_header(std::string& buffer, ByteSpan stored,
                                  std::optional<uint32_t> counter, std::string_view last_error) {
  if (counter > 0U && last_error.empty() && !may_have_delivery_count(stored)) [[likely]] {
    constexpr std::string_view kNameAndType = "\x10x-delivery-countl";
    std::array<std::byte, kNameAndType.size() + sizeof(uint64_t)> entry{};
    MethodWriter writer(entry.data());
    writer.raw(as_bytes(kNameAndType));
    writer.integer(uint64_t{counter.value_or(0)});
    return ExtendedHeader(stored, entry).write(buffer);
  }
  auto view = PropertiesView::parse(stored);
  if (!view) return stored;  // It was checked at the publish, so an old record is served as it is.
  const int64_t count = counter.value_or(0);
  const bool has_foreign_count = counter == 0U && view->has_delivery_count;
  buffer.clear();
  if (!last_error.empty()) {
    append_with_last_error(buffer, stored, *view, count, last_error);
    if (!has_foreign_count) return as_bytes(buffer);
    const std::string with_error = std::exchange(buffer, {});
    view = PropertiesView::parse(as_bytes(with_error));
    if (!view) return stored;
    append_without_header(buffer, as_bytes(with_error), *view, "x-delivery-count");
  } else if (count > 0) {
    append_with_delivery_count(buffer, stored, *view, count);
  } else if (has_foreign_count) {
    append_without_header(buffer, stored, *view, "x-delivery-count");
  } else {
    return stored;
  }
  return as_bytes(buffer);
}

ByteSpan with_acquired_count(std::string& buffer, ByteSpan header, uint32_t count) {
  const auto view = PropertiesView::parse(header);
  if (!view) return header;
  thread_local std::string rewritten;
  rewritten.clear();
  append_with_number(rewritten, header, *view, "x-acquired-count", count);
  buffer.swap(rewritten);
  return as_bytes(buffer);
}

}  // namespace tarry
