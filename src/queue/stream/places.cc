#include "queue/stream/places.h"

#include <algorithm>
#include <set>

#include "queue/shard/queue_shard_impl.h"

namespace tarry {
namespace {

constexpr uint64_t kStoreMs = 1000;
// A queue with open moves cannot be deleted, and keeps them in memory.
constexpr uint64_t kStoreWithMovesMs = 100;
constexpr size_t kOpenMovesMax = 16'384;
// The stored end is about a second old, so a jump by this much passes every offset that was given.
constexpr uint64_t kOffsetJump = 1'000'000'000;
// The count of a reader or a feed has its resets below this, and its missed messages above.
constexpr uint64_t kOneMissed = 1 << 16;

}  // namespace

uint8_t KeptPlace::lane() const {
  constexpr uint64_t kLanes = 128;
  return static_cast<uint8_t>(kind == Kind::feed
                                  ? count % kLanes
                                  : kLanes + std::strtoull(name.c_str(), nullptr, 10) % kLanes);
}

uint64_t KeptPlace::missed() const { return count / kOneMissed; }

uint64_t KeptPlace::copied_ahead() const {
  std::set<uint64_t> offsets;  // A message has another move for each holder that a start has found.
  for (const OpenMove& move : moves) {
    if (move.offset >= offset) offsets.insert(move.offset);
  }
  return offsets.size();
}

std::string KeptPlace::label() const {
  return kind == Kind::feed ? "queue '" + queue_name + "'" : "reader '" + name + "'";
}

void StreamPlaces::recover(std::vector<StreamPlace> stored) {
  uint64_t had_end = 0;
  for (StreamPlace& place : stored) {
    if (place.kind == Kind::end) {
      stored_end_ = place.offset;
      had_end = place.count;
    } else {
      places_.try_emplace({place.kind, place.name}, KeptPlace{place});
    }
  }
  StreamLog& log = contents_.log();
  // After a crash, the log itself takes a damaged end for one that was never durable.
  const bool has_lost = log.may_have_lost_records() || log.next_offset() < had_end;
  log.skip_to(stored_end_);
  // A stream that has numbered messages goes on without a gap, even below its initial offset.
  if (log.next_offset() == 0) log.skip_to(queue_.identity.initial_offset);
  if (has_lost) {
    log.skip_to((log.next_offset() / kOffsetJump + 2) * kOffsetJump);
    queue_.home.impl().log->error(
        "{}: the stream may have lost messages at its end, so its offsets continue at {}",
        queue_.label(), log.next_offset());
  }
  end_ = log.next_offset();
}

KeptPlace* StreamPlaces::find(Kind kind, const std::string& name) {
  const auto found = places_.find({kind, name});
  return found == places_.end() ? nullptr : &found->second;
}

std::optional<PeerError> StreamPlaces::check_room() const {
  if (process_memory.definitions.left() == 0) {
    return PeerError::precondition_failed(
        "memory_limit_bytes leaves no room for a new reader of " +
        queue_.label(": delete unused definitions or raise the limit"));
  }
  if (places_.size() < kStreamPlacesMax) return std::nullopt;
  return PeerError::precondition_failed(
      queue_.label(" has reached its limit of ") + std::to_string(kStreamPlacesMax) +
      " named readers and fed queues; delete those that are no longer used");
}

KeptPlace& StreamPlaces::add(Kind kind, const std::string& name, uint64_t offset) {
  KeptPlace& place = places_[{kind, name}];
  place.kind = kind;
  place.name = name;
  place.offset = offset;
  std::erase_if(erased_,
                [&](const StreamPlace& old) { return old.kind == kind && old.name == name; });
  note_change(place);
  return place;
}

void StreamPlaces::move(KeptPlace& place, uint64_t offset) {
  if (std::exchange(place.offset, offset) != offset) note_change(place);
}

void StreamPlaces::reset(KeptPlace& place, uint64_t offset) {
  place.count = (place.count + 1) % kOneMissed;
  place.offset = offset;
  note_change(place);
}

void StreamPlaces::note_missed(KeptPlace& place, uint64_t messages) {
  place.count += messages * kOneMissed;
  note_change(place);
  stored_ms_ = 0;  // A start could not count them again, so the store is due at once.
}

void StreamPlaces::note_change(KeptPlace& place) {
  if (!std::exchange(place.changed, true)) changed_.push_back(&place);
}

void StreamPlaces::erase(KeptPlace& place) {
  give_up_moves(place);
  std::erase(changed_, &place);
  if (place.durable) erased_.push_back({place.kind, place.name});
  places_.erase({place.kind, place.name});
}

// -- Moves

void StreamPlaces::note_move(KeptPlace* place, uint64_t offset, uint64_t token) {
  // Only more copies can close those of an earlier run, so they must not hold any back.
  if (!is_adopted(token)) ++open_moves_;
  if (!place) return closing_.push_back(token);
  place->moves.push_back({offset, token});
  if (offset < place->offset) note_change(*place);
}

void StreamPlaces::give_up_moves(KeptPlace& place) {
  for (const auto& move : std::exchange(place.moves, {})) closing_.push_back(move.token);
  note_change(place);
}

bool StreamPlaces::has_room_for_moves() const { return open_moves_ < kOpenMovesMax; }

// -- Storing

void StreamPlaces::store(Task then) {
  std::vector<StreamPlace> changed;
  std::vector<uint64_t> tokens = std::exchange(closing_, {});
  end_ = std::max(end_, contents_.readable_end());
  for (KeptPlace* place : std::exchange(changed_, {})) {
    place->changed = false;
    if (place->durable) changed.push_back(*place);
    // A place at the end would pass over new messages if a crash gave those offsets again.
    end_ = std::max(end_, std::min(place->offset, contents_.log().next_offset()));
    std::erase_if(place->moves, [&](const KeptPlace::OpenMove& move) {
      if (move.offset < place->offset) tokens.push_back(move.token);
      return move.offset < place->offset;
    });
    if (place->moves.empty()) place->moves.shrink_to_fit();
  }
  if (!queue_.gone() && std::exchange(stored_end_, end_) != end_) {
    changed.push_back({.offset = end_, .count = contents_.durable_records_end()});
  }
  stored_ms_ = queue_.now_ms();
  ++stores_under_way_;
  auto stored = [this, owner = queue_.owner(), handle = queue_.shared_handle(),
                 sink = queue_.letter_sink(), tokens = std::move(tokens),
                 then = std::move(then)]() mutable {
    const auto alive = owner.lock();
    if (!alive) return;
    for (size_t i = 0; handle && i < tokens.size(); ++i) sink->source_dropped(*handle, tokens[i]);
    open_moves_ -= tokens.size() - std::ranges::count_if(tokens, is_adopted);
    --stores_under_way_;
    queue_.schedule();
    if (then) then();
  };
  if (!queue_.letter_sink()) return stored();
  queue_.letter_sink()->store_places(queue_.id, std::move(changed), std::exchange(erased_, {}),
                                     std::move(stored));
}

void StreamPlaces::end_turn() {
  end_ = std::max(end_, contents_.readable_end());
  if (stores_under_way_ > 0 ||
      (changed_.empty() && erased_.empty() && closing_.empty() && end_ == stored_end_))
    return;
  const uint64_t due_ms = stored_ms_ + (open_moves_ > 0 ? kStoreWithMovesMs : kStoreMs);
  if (queue_.now_ms() >= due_ms || open_moves_ >= kOpenMovesMax / 4) return store();
  queue_.schedule_at(timer_, due_ms);
}

void StreamPlaces::store_for_stop() {
  end_ = contents_.log().next_offset();
  if (!changed_.empty() || !erased_.empty() || end_ != stored_end_) store();
}

void StreamPlaces::end() {
  close();
  changed_.clear();
  for (auto& [key, place] : std::exchange(places_, {})) {
    for (const auto& move : place.moves) closing_.push_back(move.token);
    if (place.durable) erased_.push_back({place.kind, place.name});
  }
  erased_.emplace_back();
  store();
}

}  // namespace tarry
