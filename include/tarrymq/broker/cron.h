#pragma once

#include <array>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "tarrymq/runtime/result.h"

namespace tarry {

struct NamedZone;

/// A cron line in a time zone (flow-spec 33 and 35). It is a small value that any thread may use.
/// Times are milliseconds since 1970, and turns are whole seconds.
class Cron {
 public:
  struct Turns {
    uint64_t count = 0;
    uint64_t latest_ms = 0;  ///< It is exact even if the count is capped, and 0 without a turn.
  };

  /// The error names the cause and is safe to print. An empty zone is UTC. The first use of a zone
  /// may read small files.
  static Result<Cron, std::string> parse(std::string_view line, std::string_view zone);

  /// Returns the first turn that is later than `ms`. There is none after the year 9999.
  std::optional<uint64_t> next_after(uint64_t ms) const;
  /// Counts the turns in (from_ms, to_ms], up to `count_max`, which must be at least 1. It takes a
  /// step for each hour in which it counts a turn.
  Turns turns_in(uint64_t from_ms, uint64_t to_ms, uint64_t count_max) const;
  /// Returns what the zone's clocks show at that time, such as "2031-05-01 09:00:00".
  std::string local_text(uint64_t ms) const;
  /// The zone's name as IANA spells it, which lives as long as the process.
  std::string_view zone_name() const;
  /// Ignores how the lines were spelled.
  bool operator==(const Cron&) const = default;

 private:
  Cron() = default;
  bool repeats_hour_before(int64_t change) const;
  std::optional<int64_t> first_from(int64_t second) const;
  std::optional<int64_t> first_local(int64_t from, int64_t until) const;

  /// A bit for each value, from the seconds to the weekdays. Those of L and # follow the plain
  /// ones.
  std::array<uint64_t, 6> fields_{};
  bool either_day_ = false;
  bool follows_real_time_ = false;  ///< The hour field begins with a star.
  bool repeats_hours_ = false;      ///< That field or the minute field does.
  const NamedZone* zone_ = nullptr;
};

}  // namespace tarry
