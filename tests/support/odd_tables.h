#pragma once

#include <array>
#include <bit>
#include <limits>
#include <vector>

#include "tarrymq/amqp/table_view.h"

namespace tarry {

inline constexpr std::array kDeclarableTypes{"direct",
                                             "fanout",
                                             "topic",
                                             "headers",
                                             "x-delayed-message",
                                             "x-consistent-hash",
                                             "x-random",
                                             "x-local-random",
                                             "x-modulus-hash"};
/// Each exchange type accepts at least one of these.
inline constexpr std::array kOddBindingKeys{"", "1", "01", "#.*..#"};

/// Returns well-formed tables that are hard to compare, store or print. Several of them are
/// equivalent although their bytes differ.
inline const std::vector<FieldTable>& odd_tables() {
  static const std::vector<FieldTable> tables = [] {
    using Double = std::numeric_limits<double>;
    const FieldValue nan{'d', Double::quiet_NaN()};
    const std::vector<FieldValue> values{nan,
                                         {'f', std::numeric_limits<float>::signaling_NaN()},
                                         {'d', std::bit_cast<double>(UINT64_MAX)},
                                         {'d', Double::infinity()},
                                         {'d', Double::denorm_min()},
                                         {'d', -0.0},
                                         {'b', int64_t{0}},
                                         {'L', int64_t{-1}},
                                         {'T', int64_t{-1}},
                                         FieldValue::int64(INT64_MIN),
                                         {'D', FieldDecimal{255, 0}},
                                         {'D', FieldDecimal{0, 0}},
                                         {'x', std::string(1, '\0')},
                                         FieldValue::text("\xff\xc0"),
                                         FieldValue::text("any"),
                                         FieldValue::boolean(true),
                                         {}};
    std::vector<FieldTable> out(1);
    const auto add = [&out](const char* name, const FieldValue& value) -> FieldTable& {
      out.emplace_back().set(name, value);
      return out.back();
    };
    for (const FieldValue& value : values) {
      add("a", value);
      add("", FieldValue::table(out.back()));
      add("\xff", FieldValue::array({value, value}));
      add("a", value).set("b", nan);
      add("b", nan).set("a", value);
      add("a", value).entries.emplace_back("a", nan);
      add("x-match", value).entries.emplace_back("x-match", nan);
    }
    FieldValue deep = nan;
    for (int depth = 1; depth < kTableDepthMax; ++depth) deep = FieldValue::array({deep});
    add("a", deep);
    return out;
  }();
  return tables;
}

}  // namespace tarry
