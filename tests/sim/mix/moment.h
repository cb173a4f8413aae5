#pragma once

#include <cstdint>

namespace tarry::sim::mix {

/// A settlement reaches its queue, and a delivery its connection, within so many rounds.
/// No round ends while a connection moves to another shard, because both wait for that
/// (protocol-decisions.md, "When a request is answered").
inline constexpr uint64_t kRoundsUnderWay = 4;

/// When a client has done or seen something. Every shard has a turn in each round, and each start
/// of the broker begins a life.
struct Moment {
  uint64_t tick = 0, round = 0, ms = 0, life = 0;
  friend bool operator<(const Moment& a, const Moment& b) { return a.tick < b.tick; }
};
inline constexpr Moment kNotYet{INT64_MAX, INT64_MAX, INT64_MAX, INT64_MAX};

/// The time within which something takes effect, if it ever does.
struct Period {
  Moment from, until = kNotYet;
  bool overlaps(const Period& other) const { return from < other.until && other.from < until; }
};

}  // namespace tarry::sim::mix
