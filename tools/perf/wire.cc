#include "perf/wire.h"

#include <algorithm>

#include "tarrymq/runtime/whole_number.h"

namespace tarry::perf {

std::string encode_table(const std::vector<std::pair<std::string, std::string>>& entries) {
  Encoder inner;
  for (const auto& [key, value] : entries) {
    inner.short_string(key);
    if (const auto number = tarry::whole_number<int64_t>(value)) {
      inner.u8('l').u64(static_cast<uint64_t>(*number));
    } else if (value == "true" || value == "false") {
      inner.u8('t').u8(value == "true");
    } else {
      inner.u8('S').long_string(value);
    }
  }
  return Encoder().long_string(inner.bytes).bytes;
}

std::string frame(uint8_t type, uint16_t channel, std::string_view payload) {
  Encoder out;
  out.u8(type).u16(channel).long_string(payload).u8(static_cast<uint8_t>(kFrameEnd));
  return out.bytes;
}

std::string method_frame(uint16_t channel, uint16_t class_id, uint16_t method_id,
                         std::string_view arguments) {
  return frame(kMethodFrame, channel, Encoder().u16(class_id).u16(method_id).raw(arguments).bytes);
}

EncodedPublish encode_publish(std::string_view exchange, std::string_view routing_key,
                              bool persistent, std::string_view body, uint32_t frame_max,
                              bool keyed, bool bare, bool planned) {
  constexpr uint16_t kChannel = 1, kContentType = 1 << 15, kHeaders = 1 << 13,
                     kDeliveryMode = 1 << 12, kMessageId = 1 << 7, kTimestamp = 1 << 6;
  EncodedPublish out;
  Encoder publish;
  publish.u16(0).short_string(exchange).short_string(routing_key).u8(0);
  out.bytes = method_frame(kChannel, 60, 40, publish.bytes);
  out.blanks.routing_key_end = out.bytes.size() - 2;
  std::vector<std::pair<std::string, std::string>> headers;
  if (!bare) headers = {{"tenant", "acme"}, {"source", "checkout"}, {"version", "2"}};
  if (planned) headers.emplace_back("eta", "0");
  if (keyed) headers.emplace_back("key", "0");
  Encoder header;
  auto last = [&](size_t bytes) {
    return out.bytes.size() + kFrameHead + header.bytes.size() - bytes;
  };
  header.u16(60).u16(0).u64(body.size());
  header.u16(kDeliveryMode | (headers.empty() ? 0 : kHeaders) |
             (bare ? 0 : kContentType | kMessageId | kTimestamp));
  if (!bare) header.short_string("application/json");
  if (!headers.empty()) header.raw(encode_table(headers));
  constexpr size_t kKeyFieldBytes = 13;
  if (keyed) out.blanks.key = last(8);
  if (planned) out.blanks.eta = last(keyed ? 8 + kKeyFieldBytes : 8);
  header.u8(persistent ? 2 : 1);
  if (!bare) {
    header.short_string("5f0c9a7e3b1d48260000000000000000").u64(0);
    out.blanks.id = last(24);
  }
  out.bytes += frame(kHeaderFrame, kChannel, header.bytes);
  out.blanks.body = out.bytes.size() + kFrameHead;
  size_t part_max = frame_max - kFrameOverhead;
  for (size_t at = 0; at < body.size(); at += part_max) {
    out.bytes += frame(kBodyFrame, kChannel, body.substr(at, std::min(part_max, body.size() - at)));
  }
  return out;
}

}  // namespace tarry::perf
