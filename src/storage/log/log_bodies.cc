#include "storage/log/log_bodies.h"

#include <algorithm>
#include <utility>

#include "storage/log/log_context.h"
#include "tarrymq/runtime/log.h"

namespace tarry {

/// Goes through a body in steps, so that other work of the store's thread runs in between.
class LogBodies::Reading : public LogReading, public std::enable_shared_from_this<Reading> {
 public:
  explicit Reading(uint32_t number) : LogReading(Kind::other, number) {}
  void finish(LogContext& log, Segment* current) final {
    if (current != nullptr && damage.empty() && done_ < body->size())
      return log.readings.start(shared_from_this());
    finished = true;
    log.wake();
  }

  bool finished = false;  // belongs to the shard, which may look at the rest only when it is set
  std::shared_ptr<StoredBody> body;
  std::string damage;
  std::vector<std::byte> front;

 protected:
  static constexpr size_t kStepBytes = 1u << 20;
  size_t done_ = 0;
};

class LogBodies::Check final : public Reading {
 public:
  Check(BodyStore& store, uint32_t number, std::shared_ptr<StoredBody> checked)
      : Reading(number), store_(store) {
    body = std::move(checked);
  }

  std::string run() override {
    BodyFile::Read read = body->verify(done_, kStepBytes);
    if (read.damaged && store_.replicator != nullptr && body->reference().persistent()) {
      if (!repair_)
        repair_ = store_.replicator->repair_body(body->reference(), static_cast<uint32_t>(done_),
                                                 kStepBytes);
      if (std::string failure = repair_->run(read.failure); !failure.empty()) return failure;
      if (repair_->is_intact) body->health = StoredBody::Health::unchecked;
      read = body->verify(done_, kStepBytes);
      if (read.damaged) store_.replicator->gave_up_body(body->reference());
    }
    repair_.reset();
    if (!read.failure.empty() && !read.damaged) return read.failure;
    damage = read.failure;
    done_ += kStepBytes;
    if (damage.empty() && done_ >= body->size()) body->health = StoredBody::Health::sound;
    return {};
  }

 private:
  BodyStore& store_;
  std::unique_ptr<DamageRepair> repair_;
};

class LogBodies::Copy final : public Reading {
 public:
  Copy(BodyStore& store, const Segment& of, uint32_t offset, const RecordHead& head)
      : Reading(of.number),
        store_(store),
        files_(of.files),
        offset_(offset),
        head_(head),
        persistent_((head.flags & kFlagPersistent) != 0 || head.ordinal < of.notes.kept_below) {}

  std::string run() override {
    std::string failure = body ? copy_step() : begin();
    if (!failure.empty()) body.reset();  // the next attempt begins again
    return failure;
  }

 private:
  std::string begin() {
    front.resize(head_.length - head_.body_bytes());
    if (std::string failure = read(front, 0); !failure.empty()) return failure;
    checksum_ = checksum(front.data() + 4, front.size() - 4, files_->seed());
    done_ = 0;
    // A dead letter may come to refer to the copy, so it is as durable as the record.
    body = std::static_pointer_cast<StoredBody>(store_.create(head_.body_bytes(), {persistent_}));
    return copy_step();
  }

  std::string copy_step() {
    std::vector<std::byte> piece(std::min<size_t>(kStepBytes, body->size() - done_));
    if (std::string failure = read(piece, front.size() + done_); !failure.empty()) return failure;
    if (std::string failure = body->write_now(piece); !failure.empty()) {
      return "a message in " + files_->records().path(offset_) +
             " is too large for memory_limit_bytes and cannot be copied to a file: " + failure;
    }
    checksum_ = checksum(piece.data(), piece.size(), checksum_);
    done_ += piece.size();
    if (done_ == body->size() && checksum_ != load_le<uint32_t>(front.data()))
      damage = "the record's checksum does not match";
    return {};
  }

  /// A record never spans two parts of a stream.
  std::string read(std::span<std::byte> out, uint64_t within) {
    const auto got = files_->records().read(out, offset_ + within);
    return got ? "" : got.error();
  }

  BodyStore& store_;
  const std::shared_ptr<SegmentFiles> files_;
  const uint32_t offset_;
  const RecordHead head_;
  const bool persistent_;
  uint32_t checksum_ = 0;
};

LogBodies::LogBodies(LogContext& log) : log_(log), store_(*log.store().bodies) {}

Origin LogBodies::pin_of(const Position& position) const {
  const SegmentKey key = log_.place.key(position.segment);
  return {QueueId{key.queue_id}, key.lane, position.segment, position.ordinal};
}

void LogBodies::add(const Position& position, std::shared_ptr<StoredBody> body) {
  if (log_.options.durable && body->reference().persistent()) store_.pin(pin_of(position), body);
  disk_bytes_ += body->size();
  entries_[position].body = std::move(body);
}

LogBodies::Sizes LogBodies::sizes_in(const Segment& segment) const {
  Sizes sizes;
  for (auto it = entries_.lower_bound({segment.number, 0, 0});
       it != entries_.end() && it->first.segment == segment.number; ++it) {
    if (it->second.body) sizes.emplace_back(it->first.ordinal, it->second.body->size());
  }
  return sizes;
}

Body LogBodies::body_of(const Position& position, const std::byte* record, const RecordHead& head) {
  const Entry& entry = entries_[position];
  if (!head.has_body_file()) return Body(*entry.reading->body);
  // This record failed its checksum at the start, but not now.
  if (!entry.body) add(position, store_.open(lasting_body_reference(record, head)));
  return Body(*entry.body);
}

Fetch LogBodies::check(const Position& position) {
  Entry& entry = entries_.at(position);
  if (!entry.body) return Fetch::ok;  // copy_out() has just looked at it
  if (entry.reading) {
    if (!entry.reading->finished) return Fetch::pending;
    const std::string damage = std::exchange(entry.reading, nullptr)->damage;
    if (!damage.empty()) {
      ++log_.damaged;
      log_.put_note(*log_.find(position.segment), position.ordinal, DeliveryNote::lost);
      log_for("storage")->error("{}: {}: 1 message skipped", log_.options.label(), damage);
      return Fetch::none;
    }
  }
  if (entry.body->health == StoredBody::Health::sound) return Fetch::ok;
  entry.reading = std::make_shared<Check>(store_, position.segment, entry.body);
  log_.readings.start(entry.reading);
  return Fetch::pending;
}

Fetch LogBodies::copy_out(const Segment& segment, uint32_t offset, const RecordHead& head,
                          const std::byte*& front) {
  const Position position{segment.number, head.ordinal, offset};
  Entry& entry = entries_[position];
  if (const auto& copy = entry.reading) {
    if (!copy->finished) return Fetch::pending;
    if (!copy->damage.empty()) return Fetch::none;
    front = copy->front.data();
    if (copy->body->health == StoredBody::Health::sound) return Fetch::ok;
    // The copy cannot be read, so a new one is made. The old one may be lent out in this turn.
    gone_[position] = std::exchange(entry, {});
    log_.list_sweep();
  }
  entry.reading = std::make_shared<Copy>(store_, segment, offset, head);
  log_.readings.start(entry.reading);
  return Fetch::pending;
}

KeepProgress LogBodies::keep_transient() {
  if (!keeping_) keeping_ = std::make_shared<Keeping>();
  if (keeping_->copying || !keeping_->failure.empty())
    return {.failure = std::exchange(keeping_->failure, {})};
  const auto next = std::find_if(
      entries_.lower_bound(keeping_->next), entries_.end(),
      [](const auto& one) { return one.second.body && !one.second.body->persistent(); });
  if (next == entries_.end()) return {.done = true};
  keeping_->next = next->first;
  keeping_->copying = true;
  next->second.body->copy_to_persistent(
      log_.shard.shard(), [this, alive = std::weak_ptr(keeping_)](const auto& copied) {
        if (!alive.expired()) take_copy(copied);
      });
  return {};
}

/// A damaged body stays as it is, and is reported when its record's turn comes.
void LogBodies::take_copy(const StoredBody::Copied& copied) {
  keeping_->copying = false;
  keeping_->failure = copied.failure;
  if (const auto entry = entries_.find(keeping_->next); copied.copy && entry != entries_.end()) {
    disk_bytes_ -= copied.copy->size();
    replaced_.push_back(std::move(entry->second.body));
    add(entry->first, copied.copy);
    log_.list_sweep();
  }
  if (copied.failure.empty()) ++keeping_->next.ordinal;
  log_.wake();
}

void LogBodies::take_gone(const Segment& segment, OrdinalRun run) {
  const Position end{segment.number, run.first + run.count};
  for (auto it = entries_.lower_bound({segment.number, run.first});
       it != entries_.end() && it->first < end;) {
    const auto entry = it++;
    if (!segment.is_gone(entry->first.ordinal)) continue;
    if (entry->second.reading) entry->second.reading->outdated = true;
    if (entry->second.body) disk_bytes_ -= entry->second.body->size();
    gone_.insert(entries_.extract(entry));
    log_.list_sweep();
  }
}

void LogBodies::sweep() {
  const auto unpin = [store = &store_](std::vector<Origin>& pins) {
    for (const Origin& pin : std::exchange(pins, {})) store->unpin(pin);
  };
  if (!gone_.empty() && log_.options.durable) {
    const auto pins = releasing_.emplace_back(std::make_shared<std::vector<Origin>>());
    for (const auto& entry : gone_) pins->push_back(pin_of(entry.first));
    log_.shard.when_durable([unpin, pins] { unpin(*pins); });
    log_.list_lazy();
  }
  gone_.clear();
  replaced_.clear();
  // A full disk may need this space to store the settlements. If the process dies first, the next
  // start reports the bodies of these settled messages as missing, and nothing is lost.
  if (log_.store().barrier->alarm().refuses_appends()) {
    for (const auto& pins : releasing_) unpin(*pins);
  }
  std::erase_if(releasing_, [](const auto& pins) { return pins->empty(); });
}

void LogBodies::release_all() {
  keeping_.reset();
  gone_.merge(entries_);
  for (const auto& entry : std::exchange(gone_, {})) store_.unpin(pin_of(entry.first));
  disk_bytes_ = 0;
}

uint64_t LogBodies::memory_bytes() const {
  constexpr uint64_t kBytesPerBody = 320;  // its object, and the nodes of three maps
  return sizeof *this + entries_.size() * kBytesPerBody;
}

}  // namespace tarry
