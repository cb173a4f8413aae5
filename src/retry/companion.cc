#include "tarrymq/retry/companion.h"

#include <algorithm>
#include <utility>

#include "tarrymq/runtime/invariant.h"
#include "tarrymq/storage/message_log.h"

namespace tarry {
namespace {

// The barrier is asked to hurry when an entry comes due in less than this and its park event is not
// durable yet. By then it mostly is: events that nobody waits for are synced within 200 ms.
constexpr uint64_t kAskAheadMs = 10;
constexpr size_t kLookEvery = 4096;
// Entries at the gate are outside the index's budget. If so many wait, a timer moves them on.
constexpr size_t kGatedIdleMax = 64;
constexpr uint64_t kGateLookMs = 100;

uint64_t ask_at(uint64_t due_ms) { return due_ms > kAskAheadMs ? due_ms - kAskAheadMs : 0; }

}  // namespace

CompanionGate gate_of(StoreShard& store) {
  return {[&store](Ticket ticket) { return store.passed(ticket); },
          [&store](Task task) { store.when_durable(std::move(task)); }};
}

Companion::Companion(DueStore& store, Shard& shard, CompanionGate gate,
                     std::function<void()> on_due)
    : shard_(shard),
      gate_(std::move(gate)),
      on_due_(std::move(on_due)),
      index_(DueIndex::create(store, shard)),
      timer_([this] { wake(); }),
      self_(std::make_shared<Companion*>(this)) {
  index_->set_waker([this] {
    waits_for_page_ = false;
    arm();
  });
}

Companion::~Companion() { *self_ = nullptr; }

void Companion::park(const DueEntry& entry, Ticket ticket, uint32_t count) {
  if (ticket <= passed_ticket_) {
    park_at_once(entry, count);
    return;
  }
  TARRY_INVARIANT(gated_.empty() || gated_.back().ticket <= ticket);
  if (gated_.empty()) gated_due_max_ = 0;
  if (!is_halted(entry)) gated_due_max_ = std::max(gated_due_max_, entry.due_ms);
  unasked_due_min_ = std::min(unasked_due_min_, entry.due_ms);
  count_in(entry, count);
  gated_.push_back({entry, ticket, count});
  const uint64_t before = std::exchange(gated_count_, gated_count_ + count);
  // What has become durable meanwhile belongs into the index, which bounds its memory; with a long
  // delay nobody else would look for as long as that.
  if (gated_count_ % kLookEvery < count ||
      (before < kGatedIdleMax && gated_count_ >= kGatedIdleMax)) {
    open_gate();
    arm();
  }
  if (!asked_ && !gated_.empty()) arm_at(ask_at(entry.due_ms));
}

void Companion::park_at_once(const DueEntry& entry, uint32_t count) {
  count_in(entry, count);
  put(entry, count);
  if (!paused_ && !waits_for_page_) arm_at(entry.due_ms);
}

void Companion::park_cold(ColdEntries entries, uint64_t body_bytes) {
  body_bytes_ += body_bytes;
  const uint64_t first_ms = entries.first_due_ms;
  index_->add_cold(std::move(entries));
  if (!paused_ && !waits_for_page_) arm_at(first_ms);
}

void Companion::count_in(const DueEntry& entry, uint64_t count) {
  body_bytes_ += count * entry.body_bytes;
  halted_ += is_halted(entry) ? count : 0;
  planned_ += entry.planned ? count : 0;
}

void Companion::put(DueEntry entry, uint32_t count) {
  for (uint32_t i = 0; i < count; ++i, ++entry.position.ordinal) index_->add(entry);
  histogram_.add(entry.due_ms, count);
}

void Companion::count_cold(uint64_t due_ms, bool halted, bool planned) {
  histogram_.add(due_ms);
  halted_ += halted;
  planned_ += planned;
}

void Companion::erase(std::span<DueFound> found) {
  index_->erase(found);
  for (const DueFound& one : found) {
    if (one.gone) continue;
    body_bytes_ -= one.entry.body_bytes;
    halted_ -= is_halted(one.entry);
    planned_ -= one.entry.planned;
    histogram_.remove(one.entry.due_ms);
  }
}

size_t Companion::drain(uint64_t now_ms, std::span<DueEntry> out) {
  open_gate();
  const size_t wanted = std::min(out.size(), kDrainCountMax);
  const size_t count = index_->take_due(now_ms, out.first(wanted));
  for (size_t i = 0, removed = 0; i < count; ++i) {
    body_bytes_ -= out[i].body_bytes;
    halted_ -= is_halted(out[i]);
    planned_ -= out[i].planned;
    if (i + 1 == count || out[i + 1].due_ms != out[i].due_ms)
      histogram_.remove(out[i].due_ms, i + 1 - std::exchange(removed, i + 1));
  }
  const auto next = index_->next_due_ms();
  waits_for_page_ = count < wanted && next && *next <= now_ms;
  if (!waking_) arm();
  return count;
}

void Companion::mark_stale(const DueEntry& like) {
  stale_ = {stale_.count + 1, stale_.body_bytes + like.body_bytes, stale_.halted + is_halted(like),
            stale_.planned + like.planned};
}

/// The entry's size may be an estimate, and its message may have been damaged instead.
void Companion::forget_stale(const DueEntry& entry) {
  stale_ = {less(stale_.count, 1), less(stale_.body_bytes, entry.body_bytes),
            less(stale_.halted, is_halted(entry)), less(stale_.planned, entry.planned)};
  if (stale_.count == 0) stale_ = {};
}

void Companion::pause() { paused_ = true; }

void Companion::resume() {
  if (!std::exchange(paused_, false)) return;
  arm();
}

uint64_t Companion::gated_next_ms() const { return std::min(asked_due_min_, unasked_due_min_); }

std::optional<uint64_t> Companion::next_due_ms() const {
  const uint64_t next_ms = std::min(index_->next_due_ms().value_or(UINT64_MAX),
                                    gated_.empty() ? UINT64_MAX : gated_next_ms());
  return next_ms < kHaltedMs && halted() != count() ? std::optional(next_ms) : std::nullopt;
}

std::optional<uint64_t> Companion::last_due_ms() const {
  if (!next_due_ms()) return std::nullopt;
  uint64_t last_ms = index_->last_due_ms().value_or(0);
  if (last_ms >= kHaltedMs) last_ms = histogram_.last_retry_ms();
  return gated_.empty() ? last_ms : std::max(last_ms, gated_due_max_);
}

void Companion::clear() {
  index_->clear();
  histogram_.clear();
  gated_.clear();
  asked_due_min_ = unasked_due_min_ = UINT64_MAX;
  gated_count_ = body_bytes_ = halted_ = planned_ = 0;
  stale_ = {};
  waits_for_page_ = false;
  timer_.cancel();
  armed_ms_ = UINT64_MAX;
}

// -- The timer

void Companion::arm() {
  if (!paused_ && !waits_for_page_) {
    if (auto next = index_->next_due_ms()) arm_at(*next);
  }
  if (!asked_ && !gated_.empty()) arm_at(ask_at(unasked_due_min_));
  if (gated_count_ >= kGatedIdleMax) arm_at(shard_.now().floor_ms() + kGateLookMs);
}

void Companion::arm_at(uint64_t due_ms) {
  if (due_ms >= armed_ms_) return;
  armed_ms_ = due_ms;
  const uint64_t now_ms = shard_.now().floor_ms();
  // Farther than any delay is far enough: it looks again then.
  const uint64_t wait_ms =
      due_ms > now_ms ? std::min<uint64_t>(due_ms - now_ms, uint64_t{1} << 33) : 0;
  // From the millisecond's start: a tick is reached no earlier than `due_ms` is, since both clocks
  // run alike.
  const int64_t into_ms_ns = shard_.now().ns - WallTime::from_ms(now_ms).ns;
  const SteadyTime start{shard_.steady_now().ns - (wait_ms ? into_ms_ns : 0)};
  shard_.timers().schedule(timer_, start.plus_ms(static_cast<int64_t>(wait_ms)));
}

void Companion::wake() {
  armed_ms_ = UINT64_MAX;
  open_gate();
  const uint64_t now_ms = shard_.now().floor_ms();
  if (!asked_ && !gated_.empty() && ask_at(unasked_due_min_) <= now_ms) ask_gate();
  const auto next = index_->next_due_ms();
  if (next && *next <= now_ms && !paused_ && !waits_for_page_) {
    waking_ = true;
    on_due_();
    waking_ = false;
  }
  arm();
}

// -- The gate

void Companion::ask_gate() {
  asked_ = true;
  asked_due_min_ = std::exchange(unasked_due_min_, UINT64_MAX);
  gate_.when_durable([self = self_] {
    if (!*self) return;
    Companion& companion = **self;
    companion.asked_ = false;
    companion.asked_due_min_ = UINT64_MAX;
    companion.open_gate();
    companion.arm();
  });
}

void Companion::open_gate() {
  for (bool opened = false; !gated_.empty(); opened = true) {
    const Gated& first = gated_.front();
    if (first.ticket > passed_ticket_) {
      if (!gate_.passed(first.ticket)) {
        if (opened) refresh_gated_min();
        return;
      }
      passed_ticket_ = first.ticket;
    }
    put(first.entry, first.count);
    gated_count_ -= first.count;
    gated_.pop_front();
  }
  asked_due_min_ = unasked_due_min_ = UINT64_MAX;
}

/// The earliest entry may have left the gate. Its due time would then look like a late retry.
void Companion::refresh_gated_min() {
  uint64_t first_ms = UINT64_MAX;
  for (const Gated& one : gated_) first_ms = std::min(first_ms, one.entry.due_ms);
  asked_due_min_ = std::max(asked_due_min_, first_ms);
  unasked_due_min_ = std::max(unasked_due_min_, first_ms);
}

}  // namespace tarry
