#pragma once

#include <algorithm>
#include <array>
#include <boost/intrusive/list.hpp>
#include <boost/intrusive/set.hpp>
#include <cstdint>
#include <map>
#include <optional>
#include <tuple>
#include <unordered_map>
#include <utility>

#include "tarrymq/runtime/sparse_map.h"
#include "tarrymq/storage/record.h"
#include "tarrymq/storage/store_shard.h"

namespace tarry {

/// Packs a position into one word that sorts in the order of the log.
constexpr uint64_t position_key(const Position& p) { return uint64_t{p.segment} << 32 | p.ordinal; }
constexpr Position position_of(uint64_t key) {
  return {static_cast<uint32_t>(key >> 32), static_cast<uint32_t>(key), 0};
}
constexpr Position nth_of(const Run& run, uint32_t n) {
  return {run.first.segment, run.first.ordinal + n, n == 0 ? run.first.offset : 0};
}

/// Names a message of any lane in one word. A segment has fewer than 2^24 records.
constexpr uint64_t message_id(uint8_t lane, const Position& position) {
  return position_key(position) | uint64_t{lane} << 24;
}
constexpr uint8_t lane_of_message(uint64_t id) { return static_cast<uint8_t>(id >> 24); }
constexpr Position position_of_message(uint64_t id) { return position_of(id & ~0xff000000ULL); }

/// Where a ready message is. With its Past, this is its kind. README.md has the table.
enum class Place : uint8_t { due, requeued, paced, fresh };
/// Whether a message has been delivered.
enum class Past : uint8_t { none, delivered };
using Pasts = std::pair<Past, Past>;  // the first and the last of a range
inline constexpr Pasts kAnyPast{Past::none, Past::delivered}, kNew{Past::none, Past::none};

/// Neighbouring ready messages of one kind, with all that is needed to put them back.
struct ReadyRun {
  static constexpr uint64_t kByPosition = 1;

  Run run;
  uint32_t counter = 0;
  Place place = Place::requeued;
  Past past = Past::none;
  bool packed = false;           // Then its size is a guess.
  uint64_t body_bytes = 0;       // the sum
  uint64_t order = kByPosition;  // or a due time. Its place is sorted by this first.
  Ticket ticket = 0;             // must pass before the raised counter is delivered; 0 if none

  uint64_t key() const { return position_key(run.first); }
  uint64_t end_key() const { return key() + run.count; }
  /// Removes and returns the first messages. They get an even share of the bytes unless theirs are
  /// `known`.
  ReadyRun split(uint32_t count, std::optional<uint64_t> known = {}) {
    ReadyRun front = *this;
    front.run.count = count;
    if (count < run.count)
      front.body_bytes = std::min(body_bytes, known ? *known : body_bytes / run.count * count);
    run = {nth_of(run, count), run.count - count};
    body_bytes -= front.body_bytes;
    return front;
  }
};

/// Keeps messages that came back in a few bits each, as the log keeps their other states, so that
/// held groups may have any number of them. Sizes are kept only as sums over neighbours. These stay
/// exact if each caller of take() knows the size. A key is a position_key.
class PackedMessages {
 public:
  struct Facts {
    uint32_t counter = 0;
    uint64_t body_bytes = 0;
  };

  size_t size() const { return values_.size(); }
  std::optional<uint64_t> key_from(uint64_t key) const { return values_.key_from(key); }
  void add(uint64_t key, const Facts& facts);
  /// The size in the result is the average of the neighbours.
  std::optional<Facts> find(uint64_t key) const;
  /// Removes a message that is here. Returns the bytes by which the sum fell.
  uint64_t take(uint64_t key, uint64_t body_bytes);

 private:
  struct Sum {
    uint64_t count = 0, body_bytes = 0;
  };

  SparseMap values_;
  std::unordered_map<uint64_t, Sum> sums_;  // by block of values_
};

/// Stores the ready messages of a lane that are not fresh. Each kind has a line, so its count and
/// its ends are known without a search, and any message can be found by its position. A message
/// that is kept by position may be *packed* into a few bits, and then appears as a run of its own.
class CameBack {
 public:
  static constexpr size_t kRunBytes = 128;    // the memory of a run that is not packed
  using Key = std::pair<uint64_t, uint64_t>;  // order and position_key

  CameBack() = default;
  CameBack(const CameBack&) = delete;
  CameBack& operator=(const CameBack&) = delete;
  ~CameBack() { clear(); }
  void clear();

  uint64_t count(Place place) const { return by_place_[size_t(place)].count; }
  uint64_t body_bytes(Place place) const { return by_place_[size_t(place)].body_bytes; }
  uint64_t count(Past past) const { return by_past_[size_t(past)]; }
  uint64_t unpacked_due_count() const { return unpacked_due_; }
  bool empty() const { return runs_.empty() && unsorted_.empty() && packed_.empty(); }

  /// Returns the run of that one message.
  std::optional<ReadyRun> find(const Position& position) const;
  std::optional<ReadyRun> first(Place place, Pasts pasts = kAnyPast) const;
  std::optional<ReadyRun> first(Place place, Pasts pasts, Key from) const;
  /// Returns the due run that is likely to leave after the first one, or null.
  const ReadyRun* second_due() const {
    const Line& line = lines_[line_of(Place::due, Past::delivered)];
    return line.empty() || std::next(line.begin()) == line.end() ? nullptr
                                                                 : &std::next(line.begin())->ready;
  }
  /// Returns the last message of a line, or its first one if all are packed.
  std::optional<ReadyRun> last(Place place, Past past) const;
  /// Returns the first run of any kind from a position_key on. There may be millions of packed
  /// ones, so walk them in steps and make no list.
  std::optional<ReadyRun> from(uint64_t key, bool packed_too = true) const;

  /// A due message that is kept by position is packed at once.
  void add(const ReadyRun& ready);
  /// Pass `body_bytes` if the size is known. More than one message must be part of one run.
  std::optional<ReadyRun> take(const Position& position, std::optional<uint64_t> body_bytes = {},
                               uint32_t count = 1);
  /// Packs the runs whose tickets have passed. Due ones lose their times. Returns how many are
  /// left.
  size_t pack(const StoreShard& store);

 private:
  template <class Index>
  using Hook = boost::intrusive::set_base_hook<boost::intrusive::tag<Index>,
                                               boost::intrusive::optimize_size<true>>;
  struct LastKey;
  struct LastPosition;
  struct Node : Hook<LastKey>, Hook<LastPosition>, boost::intrusive::list_base_hook<> {
    ReadyRun ready;
  };
  // Both indexes go by the last message of a run, which stays the same while the first ones leave.
  struct LastKey {
    using type = Key;
    Key operator()(const Node& node) const { return {node.ready.order, node.ready.end_key() - 1}; }
  };
  struct LastPosition {
    using type = uint64_t;
    uint64_t operator()(const Node& node) const { return node.ready.end_key() - 1; }
  };
  using Line = boost::intrusive::set<Node, boost::intrusive::base_hook<Hook<LastKey>>,
                                     boost::intrusive::key_of_value<LastKey>,
                                     boost::intrusive::constant_time_size<false>>;
  using Runs = boost::intrusive::set<Node, boost::intrusive::base_hook<Hook<LastPosition>>,
                                     boost::intrusive::key_of_value<LastPosition>>;
  using Packed = std::map<std::tuple<Place, Past, uint64_t>, PackedMessages>;  // by line and order
  struct Sum {
    uint64_t count = 0, body_bytes = 0;
  };

  static size_t line_of(Place place, Past past) { return size_t(place) * 2 + size_t(past); }
  static ReadyRun view(ReadyRun ready, uint64_t from_key = 0);
  std::optional<ReadyRun> unpack(const Packed::value_type& packed,
                                 std::optional<uint64_t> key) const;
  Runs& by_position() const;
  Node* run_with(uint64_t key);
  void link(const ReadyRun& ready);
  void unlink(Node& run);
  void tally(const ReadyRun& ready, uint64_t sign);

  std::array<Line, 6> lines_;  // They own the runs, which do not overlap.
  /// Each run is in one of these two. Due ones come in any order of positions, and mostly leave
  /// from the front of their line, so they are sorted only when somebody asks by position.
  mutable Runs runs_;
  mutable boost::intrusive::list<Node> unsorted_;
  Packed packed_;  // None is empty.
  std::array<Sum, 3> by_place_{};
  std::array<uint64_t, 2> by_past_{};
  uint64_t unpacked_due_ = 0;
  Ticket pack_after_ = 0;  // saves looking at the same runs in each turn
};

}  // namespace tarry
