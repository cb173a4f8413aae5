#include "http/json/stream_json.h"

#include "http/json/filter_json.h"

namespace tarry::http {

StreamPoint read_point(Context& context, BodyReader& reader, const char* key,
                       std::optional<StreamPoint::Kind> fallback) {
  if (!reader.has(key) && fallback) return {*fallback};
  const std::string text = typed_text(reader, key);
  if (const auto point = StreamPoint::parse(text)) return *point;
  // An age is stored in whole seconds, so any other becomes a time. A number is never a time here.
  const auto age_ms = parse_duration_ms(text, kStreamAgeRule);
  if (age_ms && *age_ms % 1000 == 0) return {StreamPoint::Kind::age, *age_ms};
  const auto ms = parse_instant_ms(text, present_ms(context.monitor));
  if (ms && text.find_first_not_of("0123456789 \t\r\n") != text.npos)
    return {StreamPoint::Kind::time, *ms};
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

Listing reader_listing(std::vector<StreamReaderInfo> readers) {
  return listing_of(std::move(readers), &StreamReaderInfo::name,
                    [](const StreamReaderInfo& reader) {
                      return Json{{"name", reader.name},
                                  {"kind", reader_kind(reader)},
                                  {"connected", reader.connected},
                                  {"offset", reader.offset},
                                  {"lag", reader.lag},
                                  {"overtaken", reader.overtaken}};
                    });
}

}  // namespace tarry::http
