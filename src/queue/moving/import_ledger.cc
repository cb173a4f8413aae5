#include "queue/moving/import_ledger.h"

#include <algorithm>
#include <utility>

namespace tarry {
namespace {

constexpr uint32_t kBitsPerLedgerPage = 4096;
constexpr size_t kLedgerPagesMax = 16384;
constexpr uint64_t kLedgerAgeMs = uint64_t{7} * 24 * 3'600'000;

}  // namespace

/// The result is stored, so it must never change.
ImportMark ImportLedger::mark_of(uint64_t series, uint32_t ordinal) {
  const uint64_t page = (series + ordinal / kBitsPerLedgerPage) * 0x9e3779b97f4a7c15;
  return {.page = page >> 8, .bit = ordinal % kBitsPerLedgerPage};
}

/// A stored page is the time of its last change and then its bits.
void ImportLedger::load() {
  if (std::exchange(loaded_, true) || !queue_.letter_sink()) return;
  for (const auto& [number, text] : queue_.letter_sink()->take_imports(queue_.id)) {
    if (text.size() > sizeof(uint64_t))
      pages_[number] = {load_be<uint64_t>(as_bytes(text).data()), text.substr(sizeof(uint64_t))};
  }
}

bool ImportLedger::has(const ImportMark& mark) {
  load();
  const auto found = pages_.find(mark.page);
  if (found == pages_.end()) return false;
  const auto& [changed_ms, bits] = found->second;
  if (changed_ms + kLedgerAgeMs <= queue_.now_ms()) {
    pages_.erase(found);
    return false;
  }
  return mark.bit / 8 < bits.size() && (bits[mark.bit / 8] >> (mark.bit % 8) & 1) != 0;
}

void ImportLedger::end_turn() {
  if (appended_.empty()) return;
  queue_.store.when_durable(queue_.while_alive([this, origins = std::exchange(appended_, {})] {
    if (!queue_.gone() && queue_.letter_sink()) store(origins);
  }));
}

void ImportLedger::store(std::vector<Origin> durable) {
  load();
  QueuePages changes;
  for (const Origin& origin : durable) {
    const ImportMark mark = ImportMark::of(origin);
    Page& page = pages_[mark.page];
    const size_t byte = mark.bit % kBitsPerLedgerPage / 8;
    if (page.bits.size() <= byte) page.bits.resize(byte + 1);
    page.bits[byte] = static_cast<char>(page.bits[byte] | 1 << (mark.bit % 8));
    page.changed_ms = queue_.now_ms();
    changes.try_emplace(mark.page);
  }
  for (auto& [number, text] : changes) {
    text.resize(sizeof(uint64_t));
    store_be(std::as_writable_bytes(std::span(text)).data(), queue_.now_ms());
    text += pages_[number].bits;
  }
  forget_old(changes);
  auto close = queue_.while_alive([this, durable = std::move(durable)] {
    for (const Origin& origin : durable) lanes_.close_move(origin);
  });
  if (!queue_.identity.durable) return close();
  queue_.letter_sink()->store_imports(queue_.id, changes, std::move(close));
}

void ImportLedger::forget_old(QueuePages& changes) {
  constexpr uint64_t kSweepPauseMs = 3'600'000, kBytesBesideBits = 128;
  if (queue_.now_ms() >= next_sweep_ms_ || pages_.size() > kLedgerPagesMax) {
    next_sweep_ms_ = queue_.now_ms() + kSweepPauseMs;
    std::vector<std::pair<uint64_t, uint64_t>> by_age;
    for (const auto& [number, page] : pages_) by_age.emplace_back(page.changed_ms, number);
    std::ranges::sort(by_age);
    for (const auto& [changed_ms, number] : by_age) {
      const bool has_room = pages_.size() <= kLedgerPagesMax - kLedgerPagesMax / 16;
      if (has_room && changed_ms + kLedgerAgeMs > queue_.now_ms()) break;
      pages_.erase(number);
      changes[number].clear();
    }
  }
  claim_.set(pages_.size() * (kBitsPerLedgerPage / 8 + kBytesBesideBits));
}

}  // namespace tarry
