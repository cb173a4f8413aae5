#include "http/json/stream_json.h"

#include <ctime>

namespace tarry::http {
namespace {

/// Reads a time in ISO 8601. It needs a zone, because a guess could choose the wrong hours.
std::optional<StreamPoint> point_of_time(const std::string& text) {
  tm parts{};
  const char* at = ::strptime(text.c_str(), "%Y-%m-%dT%H:%M", &parts);
  if (at != nullptr && *at == ':') at = ::strptime(at, ":%S", &parts);
  if (at == nullptr || text.find('-') != 4) return {};  // strptime() also takes shorter years.
  int64_t ms = 0;
  if (*at == '.') {
    for (int64_t weight = 100; *++at >= '0' && *at <= '9'; weight /= 10) ms += (*at - '0') * weight;
  }
  tm zone{};
  if (::strptime(at, "%z", &zone) != text.c_str() + text.size()) return {};
  const int day = parts.tm_mday;
  ms += (::timegm(&parts) - zone.tm_gmtoff) * 1000;
  if (parts.tm_mday != day) return {};  // timegm() turns February 30 into a day in March.
  return StreamPoint{StreamPoint::Kind::time, static_cast<uint64_t>(std::max<int64_t>(ms, 0))};
}

}  // namespace

StreamPoint read_point(BodyReader& reader, const char* key,
                       std::optional<StreamPoint::Kind> fallback) {
  if (!reader.has(key) && fallback) return {*fallback};
  const Json value = reader.body().value(key, Json());
  std::string text = value.is_string() ? value.get<std::string>() : json_text(value);
  if (text.ends_with('d')) text.back() = 'D';  // Filters and retry settings write days so.
  if (const auto point = StreamPoint::parse(text)) return *point;
  if (const auto point = point_of_time(text)) return *point;
  reader.fail("'" + std::string(key) +
              "' must be an offset, first, last, next, an age such as 2h or 7d, or a time with its "
              "zone such as 2026-11-30T12:00:00Z");
  return {};
}

Json point_json(const StreamPoint& point) {
  if (point.kind == StreamPoint::Kind::offset) return point.value;
  if (point.kind != StreamPoint::Kind::time) return point.text();
  return utc_text(static_cast<int64_t>(point.value)) + "Z";
}

Json::array_t readers_json(std::span<const StreamReaderInfo> readers) {
  Json::array_t list;
  for (const StreamReaderInfo& reader : readers) {
    list.push_back({{"name", reader.name},
                    {"kind", reader_kind(reader)},
                    {"connected", reader.connected},
                    {"offset", reader.offset},
                    {"lag", reader.lag},
                    {"overtaken", reader.overtaken}});
  }
  return list;
}

}  // namespace tarry::http
