// Replies that wait for the disk, and what waits for them (owed_replies.h).
#include <algorithm>

#include "session/connection_impl.h"

namespace tarry {
namespace {

/// A change of the topology, or a question about it that keeps its place among them (a passive
/// declaration, a purge).
bool is_change(uint32_t method) {
  const uint16_t klass = method_id::klass(method);
  return klass == class_id::queue || klass == class_id::exchange;
}

}  // namespace

void Channel::owe_silently(uint64_t change) {
  if (change == 0 && owed_.empty()) return;
  owed_.add_silent(change);
  connection_.owed().note_added(owed_);
}

bool OwedChanges::must_wait(const DecodedFrame& frame) const {
  if (!connection_.running() || frame.type != FrameType::method) return false;
  const Channel* c = frame.channel == 0 ? nullptr : connection_.channel(frame.channel);
  if (c && !c->open()) return false;  // is thrown away
  if (frame.channel != 0 && is_change(peek_method_id(frame.payload)))
    return count_ >= kOwedMax || last_change_ - asked_change_ >= kChangesInARow;
  return frame.channel == 0 || (c && c->owes());
}

uint64_t OwedChanges::number_change(Stored stored, std::optional<LeadCheck::Mark> mark) {
  if (stored == Stored::yes && (!mark || connection_.led_after(*mark))) return 0;
  connection_.flush_later();
  ++last_change_;
  if (stored == Stored::not_yet) last_unstored_change_ = last_change_;
  change_mark_ = mark.value_or(change_mark_);
  return last_change_;
}

void OwedChanges::note_added(OwedReplies& replies) {
  ++count_;
  if (replies.count() == 1) owing_.push_back(&replies);
}

void OwedChanges::forget(OwedReplies& replies) {
  if (replies.empty()) return;
  count_ -= replies.count();
  replies.drop();
  std::erase(owing_, &replies);
}

void OwedChanges::forget_all() {
  for (OwedReplies* replies : std::exchange(owing_, {})) replies->drop();
  count_ = 0;
}

void OwedChanges::ask_for_disk() {
  if (asked_change_ == last_change_) return;
  asked_change_ = last_change_;
  release_hold();
  const auto proven =
      connection_.while_alive([this, change = last_change_] { changes_stored(change); });
  const auto stored = connection_.while_alive(
      [this, mark = change_mark_, proven] { connection_.when_led_after(mark, proven); });
  // A repeated declaration must not wait for what others write to a full disk.
  if (last_unstored_change_ <= stored_change_) return stored();
  connection_.vhost().when_stored(stored);
}

void OwedChanges::changes_stored(uint64_t change) {
  stored_change_ = std::max(stored_change_, change);
  for (OwedReplies* replies : owing_)
    count_ -= replies->release(stored_change_, connection_.outbound());
  std::erase_if(owing_, [](const OwedReplies* replies) { return replies->empty(); });
  connection_.release_cancels();
  connection_.flush_later();
  for (Task& fail : std::exchange(failures_, {})) fail();
  release_hold();
}

void OwedChanges::fail_later(Channel* c, const PeerError& error, uint32_t method) {
  const uint16_t number = c ? c->number : uint16_t{0};
  failures_.emplace_back([this, number, serial = c ? c->serial : 0, error, method] {
    Channel* open = connection_.open_channel(number, serial);
    if (open || number == 0) connection_.fail(open, error, method);
  });
  stops_input_ = true;
  connection_.update_reading();
}

void OwedChanges::release_hold() {
  stops_input_ = !failures_.empty();
  connection_.update_reading();
}

}  // namespace tarry
