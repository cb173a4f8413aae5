#include "storage/replication/follower_feed.h"

#include <array>
#include <cstring>
#include <utility>

#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

constexpr char kMalformedFollowerFrame[] = "the follower sent a malformed frame";
/// A follower that no confirm waits for may be this far behind in memory.
constexpr size_t kFollowerBacklogBytesMax = size_t{64} << 20;
/// The comparison pauses above this, so that live changes go first.
constexpr size_t kCopyBacklogBytesMax = size_t{2} << 20;

}  // namespace

FollowerFeed::FollowerFeed(ChangeLog& log, std::string member,
                           std::shared_ptr<ChangeChannel> channel)
    : log_(log), member_(std::move(member)), channel_(std::move(channel)), writer_(*channel_) {
  if (!log_.parts_.manual) thread_ = std::thread([this] { thread_main(); });
}

FollowerFeed::~FollowerFeed() {
  {
    const std::lock_guard lock(log_.mutex_);
    const auto found = log_.members_.find(member_);
    if (found != log_.members_.end() && found->second.feed == this) found->second.feed = nullptr;
    end();
  }
  if (thread_.joinable()) thread_.join();
}

void FollowerFeed::end() {
  ended_ = true;
  end_comparison();
  wake_.notify_one();
}

void FollowerFeed::end_comparison() {
  is_wiping_ = false;
  for (auto& unanswered : std::exchange(fetches_, {})) unanswered.set_value(std::nullopt);
  if (!comparison_) return;
  comparison_->end();
  ended_comparisons_.push_back(std::move(comparison_));
}

std::string FollowerFeed::receive(ByteSpan frame) {
  ChangeFrameReader reader(frame);
  if (reader.malformed()) return kMalformedFollowerFrame;
  const ChangeFrameHead& head = reader.head();
  if (head.type == ChangeFrameType::holdings) return take_holdings(reader);
  if (head.type == ChangeFrameType::fetched) return take_fetched(reader);
  if (head.type != ChangeFrameType::ack || head.position > log_.gate_.position())
    return kMalformedFollowerFrame;
  log_.gate_.acknowledge(member_, head.position);
  return {};
}

std::string FollowerFeed::take_holdings(ChangeFrameReader& frame) {
  if (incoming_.comparison != frame.head().comparison)
    incoming_ = {.comparison = frame.head().comparison};
  Change entry;
  for (ByteSpan payload; frame.next(entry, payload);) {
    if (entry.kind == ChangeKind::holds_segment) {
      const auto holding = SegmentHolding::decode(entry, payload);
      if (!holding) return kMalformedFollowerFrame;
      incoming_.segments.emplace_hint(incoming_.segments.end(), entry.segment, *holding);
    } else if (entry.kind == ChangeKind::holds_body) {
      incoming_.body_sizes[entry.body().id] = entry.body().size;
    } else if (entry.kind == ChangeKind::holds_definitions) {
      if (payload.size() != sizeof incoming_.definitions.sums) return kMalformedFollowerFrame;
      std::memcpy(incoming_.definitions.sums.data(), payload.data(), payload.size());
    } else if (entry.kind == ChangeKind::holds_wipe) {
      take_wipe(entry);
    } else if (entry.kind == ChangeKind::holdings_end) {
      incoming_.trouble = as_text(payload);
      const std::lock_guard lock(log_.mutex_);
      if (ended_) return {};
      end_comparison();
      trouble_ = incoming_.trouble;
      // It may get bytes now that the leader has yet to wipe.
      const std::optional<Change>& wipe = log_.members_[member_].wipe;
      missed_wipe_ = !log_.is_wiped_ || !wipe || wipe->wipe_note() != log_.wipe_note_;
      writer_.begin(ChangeFrameType::changes, incoming_.comparison);
      comparison_ =
          std::make_shared<Comparison>(log_, member_, writer_, std::exchange(incoming_, {}));
      wake_.notify_one();
    }
  }
  return frame.malformed() ? kMalformedFollowerFrame : "";
}

void FollowerFeed::take_wipe(const Change& entry) {
  const std::lock_guard lock(log_.mutex_);
  if (ended_) return;
  knows_wipes_ = true;
  log_.members_[member_].wipe = entry;
}

bool FollowerFeed::can_wipe() const {
  return knows_wipes_ && comparison_ && comparison_->is_live() && !comparison_->has_work();
}

bool FollowerFeed::needs_wipe() const { return missed_wipe_ && can_wipe(); }

void FollowerFeed::send_wipe(const Change& change, ByteSpan payload) {
  if (change.kind == ChangeKind::begin_wipe) {
    missed_wipe_ = true;
    is_wiping_ = can_wipe();
  }
  if (!is_wiping_) return;
  writer_.add(change, payload);
  writer_.send();
  if (change.kind == ChangeKind::end_wipe) missed_wipe_ = is_wiping_ = false;
}

bool FollowerFeed::is_comparing() const {
  return trouble_.empty() && !(comparison_ && comparison_->has_been_live());
}

bool FollowerFeed::can_fetch() const { return comparison_ && comparison_->has_been_live(); }

std::future<FetchedBytes> FollowerFeed::fetch(const Change& wanted, uint32_t bytes) {
  std::array<std::byte, sizeof bytes> count{};
  store_le(count.data(), bytes);
  writer_.add(wanted, count);
  writer_.send();
  return fetches_.emplace_back().get_future();
}

std::string FollowerFeed::take_fetched(ChangeFrameReader& frame) {
  Change entry;
  ByteSpan payload;
  if (!frame.next(entry, payload)) return kMalformedFollowerFrame;
  std::vector<std::byte> bytes(payload.begin(), payload.end());
  const std::lock_guard lock(log_.mutex_);
  if (!comparison_ || comparison_->number() != frame.head().comparison) return {};
  if (fetches_.empty()) return kMalformedFollowerFrame;
  fetches_.front().set_value(std::move(bytes));
  fetches_.pop_front();
  return {};
}

void FollowerFeed::offer(const Change& change, ByteSpan payload, uint64_t serial) {
  if (!comparison_) return;
  const bool was_live = comparison_->is_live();
  comparison_->offer(change, payload, serial);
  if (was_live && !comparison_->is_live()) wake_.notify_one();
}

void FollowerFeed::send_offered(uint64_t position, bool urgent) {
  if (!comparison_) return;
  if (comparison_->is_live()) {
    writer_.send(position, urgent);
  } else if (!writer_.empty()) {
    writer_.send();
  }
  if (queued_bytes() + comparison_->held_bytes() <= kFollowerBacklogBytesMax ||
      log_.gate_.waits_for(member_))
    return;
  log_for("storage")->warn(
      "a follower is more than {} bytes behind; it will get the rest from the files",
      kFollowerBacklogBytesMax);
  writer_.begin(ChangeFrameType::again, comparison_->number());
  writer_.send();
  end_comparison();
}

void FollowerFeed::describe(FollowerProgress& progress) const {
  progress.connected = true;
  progress.trouble = trouble_;
  if (!comparison_) return;
  progress.live = comparison_->has_been_live();
  progress.bytes_to_copy = comparison_->bytes_to_copy();
}

Comparison::Step FollowerFeed::step() {
  std::vector<std::shared_ptr<Comparison>> ended;
  std::shared_ptr<Comparison> comparison;
  std::unique_lock lock(log_.mutex_);
  ended.swap(ended_comparisons_);
  comparison = comparison_;
  if (!comparison || !comparison->has_work()) return Comparison::Step::finished;
  lock.unlock();
  return queued_bytes() > kCopyBacklogBytesMax ? Comparison::Step::waiting : comparison->step();
}

void FollowerFeed::thread_main() {
  using std::chrono::milliseconds;
  for (uint64_t copied_bytes = 0;;) {
    const Comparison::Step outcome = step();
    std::unique_lock lock(log_.mutex_);
    if (ended_) return;
    const uint64_t before = std::exchange(copied_bytes, log_.members_[member_].copied_bytes);
    if (outcome == Comparison::Step::finished) {
      wake_.wait(lock, [this] { return ended_ || (comparison_ && comparison_->has_work()); });
    } else if (outcome != Comparison::Step::advanced) {
      wake_.wait_for(lock, milliseconds(outcome == Comparison::Step::failed ? 100 : 1));
    } else if (copied_bytes == before) {
      // A step that reads nothing holds the mutex all the time, and the barrier needs a turn.
      wake_.wait_for(lock, std::chrono::microseconds(100));
    }
  }
}

}  // namespace tarry
