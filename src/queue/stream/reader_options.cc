// Parses and applies the values of stream.h.
#include <algorithm>

#include "tarrymq/amqp/properties.h"
#include "tarrymq/amqp/table_view.h"
#include "tarrymq/queue/stream.h"
#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/whole_number.h"

namespace tarry {
namespace {

using PointKind = StreamPoint::Kind;

constexpr size_t kFilterBytesMax = 16 << 10;

/// Returns true as soon as `visit` does for an item of a list with commas.
template <class Visit>
bool any_item(std::string_view list, Visit visit) {
  for (size_t at = 0; at <= list.size();) {
    const size_t end = std::min(list.find(',', at), list.size());
    if (visit(without_white_space(list.substr(at, end - at)))) return true;
    at = end + 1;
  }
  return false;
}

std::optional<StreamPoint> named_point(std::string_view text) {
  if (text == "first") return StreamPoint{PointKind::first};
  if (text == "last") return StreamPoint{PointKind::back, 1};
  if (text == "next") return StreamPoint{PointKind::next};
  if (const auto age_ms = parse_stream_age(text)) return StreamPoint{PointKind::age, *age_ms};
  return {};
}

std::optional<StreamPoint> point_of(const FieldView& field) {
  if (field.type == 'S') return named_point(as_text(field.value));
  if (field.type == 'T') {
    const auto seconds = load_be<uint64_t>(field.value.data());
    return StreamPoint{PointKind::time, std::min<uint64_t>(seconds, INT64_MAX / 1000) * 1000};
  }
  const auto number = field_integer(field);
  if (!number) return {};
  const auto bits = static_cast<uint64_t>(*number);
  return *number < 0 ? StreamPoint{PointKind::back, 0 - bits}
                     : StreamPoint{PointKind::offset, bits};
}

bool read_values(const FieldView& field, StreamFilter& filter) {
  if (field.type == 'A') {
    FieldView element;
    for (ArrayReader array(field.value); array.next(element);) {
      if (element.type != 'S' || !read_values(element, filter)) return false;
    }
    return true;
  }
  if (field.type != 'S') return false;
  if (filter.match == StreamFilter::Match::whole) {
    filter.values.emplace_back(as_text(field.value));
    return true;
  }
  return !any_item(as_text(field.value), [&](std::string_view item) {
    filter.values.emplace_back(item);
    return false;
  });
}

/// LavinMQ also takes the two words as texts.
bool read_flag(const FieldView& field, bool& flag) {
  const std::string_view text = field.type == 'S' ? as_text(field.value) : "";
  flag = field.type == 't' ? field.value[0] != std::byte{0} : text == "true";
  return field.type == 't' || flag || text == "false";
}

ArgumentComplaint unexpected(const FieldView& field, std::string_view expected) {
  constexpr size_t kShownBytes = 64;
  const FieldValue value = field_value(field);
  const std::string text = value.to_text();
  return {std::string(field.name), "expected " + std::string(expected) + ", got " +
                                       (text.size() > kShownBytes ? "a value" : "'" + text + "'") +
                                       " of type '" + std::string(value.type_name()) + "'"};
}

}  // namespace

std::optional<uint64_t> parse_stream_age(std::string_view text) {
  // An argument has RabbitMQ's form, which is one count and one unit.
  const size_t unit = text.find_first_of("YMDdhms");
  if (unit + 1 != text.size() || whole_number<int64_t>(text.substr(0, unit)).value_or(0) <= 0)
    return {};
  return parse_duration_ms(text, kStreamAgeRule).value_or(kAgeMsMax);
}

std::optional<StreamPoint> StreamPoint::parse(std::string_view text) {
  if (const auto named = named_point(text)) return named;
  const Kind kind = text.starts_with('@')   ? Kind::time
                    : text.starts_with('-') ? Kind::back
                                            : Kind::offset;
  const auto number = whole_number<uint64_t>(text.substr(kind == Kind::offset ? 0 : 1));
  return number && *number <= INT64_MAX ? std::optional(StreamPoint{kind, *number}) : std::nullopt;
}

std::string StreamPoint::text() const {
  if (kind == Kind::first) return "first";
  if (kind == Kind::next) return "next";
  if (kind == Kind::age) return std::to_string(value / 1000) + "s";
  return (kind == Kind::time   ? "@"
          : kind == Kind::back ? "-"
                               : "") +
         std::to_string(std::min<uint64_t>(value, INT64_MAX));
}

bool StreamFilter::passes(ByteSpan header) const {
  if (values.empty()) return true;
  const auto properties = PropertiesView::parse(header);
  const auto field = properties ? find_field(properties->headers, "x-stream-filter-value")
                                : std::optional<FieldView>();
  if (!field || field->type != 'S') return unfiltered;
  const std::string_view given = as_text(field->value);
  const auto is_wanted = [this](std::string_view item) {
    return std::binary_search(values.begin(), values.end(), item);
  };
  if (match != Match::all)
    return match == Match::any ? any_item(given, is_wanted) : is_wanted(given);
  return std::ranges::all_of(values, [given](const std::string& wanted) {
    return any_item(given, [&](std::string_view item) { return item == wanted; });
  });
}

Result<ReaderOptions, ArgumentComplaint> ReaderOptions::parse(ByteSpan arguments) {
  ReaderOptions options;
  StreamFilter& filter = options.filter;
  if (const auto field = find_field(arguments, "x-stream-offset")) {
    const auto point = point_of(*field);
    if (!point)
      return unexpected(
          *field, "first, last, next, an integer, a timestamp or an age with Y, M, D, h, m or s");
    options.from = *point;
  }
  if (const auto field = find_field(arguments, "x-filter-match-type")) {
    const std::string_view word = field->type == 'S' ? as_text(field->value) : "";
    if (word != "any" && word != "all") return unexpected(*field, "any or all");
    filter.match = word == "any" ? StreamFilter::Match::any : StreamFilter::Match::all;
  }
  if (const auto field = find_field(arguments, "x-stream-filter")) {
    if (field->value.size() > kFilterBytesMax || !read_values(*field, filter))
      return unexpected(*field, "a string or an array of strings, of at most 16 KiB");
    std::ranges::sort(filter.values);
    filter.values.erase(std::unique(filter.values.begin(), filter.values.end()),
                        filter.values.end());
  }
  for (const auto& [name, flag] : {std::pair("x-stream-match-unfiltered", &filter.unfiltered),
                                   {"x-stream-automatic-offset-tracking", &options.tracked}}) {
    const auto field = find_field(arguments, name);
    if (field && !read_flag(*field, *flag)) return unexpected(*field, "a boolean");
  }
  return options;
}

}  // namespace tarry
