#include "queue/ids/failed_jobs.h"

#include <algorithm>
#include <array>

#include "tarrymq/runtime/text.h"

namespace tarry {
namespace {

constexpr size_t kStoredFailureBytes = 2 * sizeof(uint64_t);

}  // namespace

uint64_t FailedJobs::key_of(std::string_view id) { return stable_hash(id); }

/// The constructor cannot do this, because it may run on another thread.
void FailedJobs::load() {
  if (std::exchange(loaded_, true) || !queue_.letter_sink()) return;
  for (const auto& [page, text] : queue_.letter_sink()->take_failed_jobs(queue_.id)) {
    // Each write is atomic, so the pages follow each other and only the last one has room.
    if (entries_.empty()) first_number_ = page * kPerPage;
    for (ByteSpan rest = as_bytes(text); rest.size() >= kStoredFailureBytes;
         rest = rest.subspan(kStoredFailureBytes)) {
      const Entry entry{load_be<uint64_t>(rest.data()), load_be<uint64_t>(&rest[sizeof(uint64_t)])};
      numbers_[entry] = first_number_ + entries_.size();
      entries_.push_back(entry);
      if (queue_.settings().moving == Moving::in &&
          entry.second >= (kWord | queue_.settings().moving_since_ms))
        queue_.figures().move_has_news.store(true, std::memory_order_relaxed);
    }
  }
  make_room();
}

bool FailedJobs::empty() {
  load();
  return entries_.empty();
}

FailedJobs::Numbers::iterator FailedJobs::find(uint64_t key, uint64_t birthmark) {
  load();
  for (const uint64_t flags : {uint64_t{0}, kPersistent, kSuperseded, kPersistent | kSuperseded}) {
    if (const auto found = numbers_.find({key, birthmark | flags}); found != numbers_.end())
      return found;
  }
  return numbers_.end();
}

void FailedJobs::add(uint64_t key, uint64_t birthmark, bool persistent, bool superseded) {
  auto found = find(key, birthmark);
  if (found == numbers_.end()) {
    const uint64_t number = first_number_ + entries_.size();
    const Entry& entry = entries_.emplace_back(key, birthmark | (persistent ? kPersistent : 0));
    found = numbers_.emplace(entry, number).first;
    changed_.insert(number / kPerPage);
  }
  if (superseded) mark(found);
  make_room();
}

void FailedJobs::supersede(uint64_t key, bool persistent) {
  load();
  const Entry end{key, persistent ? kSuperseded : kPersistent};
  for (auto it = numbers_.lower_bound({key, 0}); it != numbers_.end() && it->first < end;)
    mark(it++);
}

void FailedJobs::mark(Numbers::iterator entry) {
  auto node = numbers_.extract(entry);
  node.key().second |= kSuperseded;
  entries_[node.mapped() - first_number_] = node.key();
  changed_.insert(node.mapped() / kPerPage);
  numbers_.insert(std::move(node));
  awaited_ = true;
}

bool FailedJobs::is_superseded(uint64_t key, uint64_t birthmark) {
  const auto found = find(key, birthmark);
  return found != numbers_.end() && (found->first.second & kSuperseded) != 0;
}

// -- Moves

void FailedJobs::add_word(uint64_t key, uint64_t time_ms) {
  add(key, kWord | time_ms, false, false);
  await_store();
}

uint64_t FailedJobs::last_word_ms(uint64_t key) {
  load();
  const auto behind = numbers_.upper_bound({key, UINT64_MAX});
  if (behind == numbers_.begin()) return 0;
  const Entry& last = std::prev(behind)->first;
  return last.first == key && (last.second & kWord) != 0 ? last.second - kWord : 0;
}

std::optional<FailedJobs::Job> FailedJobs::job_from(uint64_t number) {
  load();
  for (number = std::max(number, first_number_); number < first_number_ + entries_.size();
       ++number) {
    const auto& [key, mark] = entries_[number - first_number_];
    if ((mark & kWord) == 0) return Job{number, key, mark % kPersistent, (mark & kSuperseded) != 0};
  }
  return std::nullopt;
}

// -- Pages

void FailedJobs::make_room() {
  constexpr uint64_t kBytesInMemory = 80;
  if (!entries_.empty()) claim_.belong_to(queue_.identity.vhost);
  for (;; forget_page()) {
    claim_.set_whole_kib(entries_.size() * kBytesInMemory);
    if (entries_.size() <= kPagesMax * kPerPage && !claim_.excessive()) return;
  }
}

void FailedJobs::forget_page() {
  for (uint64_t n = 0; n < kPerPage && !entries_.empty(); ++n, entries_.pop_front())
    numbers_.erase(entries_.front());
  changed_.insert(first_number_ / kPerPage);
  first_number_ += kPerPage;
}

void FailedJobs::clear() {
  while (!empty()) forget_page();
  claim_.set(0);
  store(true);
}

void FailedJobs::hand_over() {
  if (!empty() && queue_.letter_sink()) {
    QueuePages pages;
    for (uint64_t first = first_number_; first < first_number_ + entries_.size(); first += kPerPage)
      pages[first / kPerPage] = encode_page(first / kPerPage);
    queue_.letter_sink()->leave_failed_jobs(queue_.id, pages);
  }
  clear();
}

std::string FailedJobs::encode_page(uint64_t page) const {
  std::string text;
  const uint64_t end = std::min((page + 1) * kPerPage, first_number_ + entries_.size());
  for (uint64_t number = std::max(page * kPerPage, first_number_); number < end; ++number) {
    const auto& [key, birthmark] = entries_[number - first_number_];
    std::array<std::byte, kStoredFailureBytes> bytes{};
    store_be(bytes.data(), key);
    store_be(&bytes[sizeof key], birthmark);
    text.append(as_text(bytes));
  }
  return text;
}

void FailedJobs::store(bool at_once) {
  if (changed_.empty()) return;
  DeadLetterSink* broker = queue_.letter_sink();
  if (!queue_.identity.durable || !broker) return changed_.clear();
  // A write that cannot finish would hold up the cancels, which must work on a full disk.
  if (!at_once && queue_.disk_refuses()) return queue_.watch_disk();
  if (!at_once && !awaited_ && *writes_ > 0) return;
  if (std::exchange(awaited_, false)) answers_.wait_for_definition();
  QueuePages pages;
  for (const uint64_t page : std::exchange(changed_, {})) pages[page] = encode_page(page);
  ++*writes_;
  broker->store_failed_jobs(queue_.id, pages,
                            queue_.while_alive([&queue = queue_, writes = writes_] {
                              --*writes;
                              if (!queue.gone()) queue.schedule();
                            }));
}

}  // namespace tarry
