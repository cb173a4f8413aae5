// What the ids of a queue do to the jobs that a move brings from another broker (job-spec 34 to
// 36). Of two events with one id, the clocks of the brokers say which came first.
#include <algorithm>
#include <utility>

#include "queue/ids/job_ids.h"

namespace tarry {
namespace {

/// A word is stored only once the job that it speaks for is durable. Otherwise a crash could leave
/// neither that job nor the one that it replaces.
void store_words(QueueContext& queue, const std::map<uint64_t, uint64_t>& words) {
  if (!queue.ids || queue.gone()) return;
  for (const auto& [key, time_ms] : words) queue.ids->failed().add_word(key, time_ms);
  queue.ids->failed().store(false);
}

}  // namespace

void JobIds::note_word(uint64_t key) {
  if (queue_.settings().moving != Moving::in) return;
  new_words_[key] = unstored_words_[key] = queue_.now_ceil_ms();
  queue_.figures().move_has_news.store(true, std::memory_order_relaxed);
}

void JobIds::end_turn_of_words() {
  failed_.load();  // The figures have to show the words from before a start.
  if (new_words_.empty()) return;
  queue_.store.when_durable(queue_.while_alive([&queue = queue_, words = std::move(new_words_)] {
    store_words(queue, words);
    if (!queue.ids) return;
    for (const auto& [key, time_ms] : words) {
      const auto found = queue.ids->unstored_words_.find(key);
      if (found != queue.ids->unstored_words_.end() && found->second == time_ms)
        queue.ids->unstored_words_.erase(found);
    }
  }));
  new_words_.clear();
}

uint64_t JobIds::last_word_ms(uint64_t key) {
  const auto unstored = unstored_words_.find(key);
  return unstored != unstored_words_.end() ? unstored->second : failed_.last_word_ms(key);
}

bool JobIds::admits_moved_job(const PublishRequest& job, const MessageRecord& record,
                              uint64_t published_ms) {
  const auto id = known_.id_in(job.header);
  if (!id) return true;
  if (const auto key = key_in(job.header); key && last_word_ms(*key) >= published_ms) {
    queue_.counts.add(Figure::cancelled);
    answers_.confirm(job, Answers::Verdict::missed, answers_.when_stored(true));
    return false;
  }
  if (queue_.settings().jobs->job_keep == JobKeep::last) return true;
  // The other broker has compared the job with all that it knew, except for what had moved.
  const auto is_first = [&](const IdIndex::Entry& entry) {
    const bool is_live = known_.is_live(entry);
    // One that ended before this move may have left in an earlier one, and be this very job.
    const bool is_remembered =
        known_.is_in_window(entry) && entry.arrived_ms >= queue_.settings().moving_since_ms;
    const bool counts = entry.is_imported
                            ? is_live && record.is_publish
                            : (is_live || is_remembered) && !gives_way(entry, published_ms);
    return counts ? IdIndex::Verdict::stop : IdIndex::Verdict::keep;
  };
  bool is_duplicate = false;
  const bool has_looked = known_.with_index([&](IdIndex& index) {
    is_duplicate = index.walk(*id, true, is_first) || index.walk(*id, false, is_first);
  });
  if (!has_looked) answers_.confirm(job, Answers::Verdict::no_room);
  if (has_looked && is_duplicate) dead_letters_.discard_duplicate(job, answers_.when_stored(true));
  return has_looked && !is_duplicate;
}

/// With `first`, that is a later job from a client of this broker, which no worker has yet.
bool JobIds::gives_way(const IdIndex::Entry& entry, uint64_t published_ms) const {
  if (queue_.settings().jobs->job_keep == JobKeep::last) return entry.arrived_ms < published_ms;
  const MessageLog& log = *lanes_.at(lane_of_message(entry.message)).log;
  return !entry.is_imported && entry.arrived_ms > published_ms && known_.is_live(entry) &&
         log.state_of(position_of_message(entry.message)) != RecordState::out;
}

bool JobIds::end_moved_job(const PublishRequest& job, const MessageRecord& record,
                           uint64_t published_ms) {
  const auto id = known_.id_in(job.header);
  if (!id) return true;
  if (queue_.settings().jobs->job_keep == JobKeep::last) {
    if (!record.is_publish || may_come_again(job)) return true;
    failed_.supersede(key_in(job.header).value_or(0), true);
  }
  const IdIndex::Entry successor{.message = UINT64_MAX, .persistent = true};
  return withdraw(*id, &successor, job.from.connection,
                  [&](const IdIndex::Entry& entry) { return gives_way(entry, published_ms); })
      .has_value();
}

bool JobIds::take_moved_word(const MessageRecord& record, uint64_t published_ms) {
  if (record.kind == MessageRecord::Kind::failed_job) {
    failed_.add(record.series, record.birthmark, true,
                record.is_superseded || last_word_ms(record.series) != 0);
    failed_.await_store();
    return true;
  }
  failed_.supersede(FailedJobs::key_of(record.job_id), true);
  return withdraw(known_.hash_of(record.job_id), nullptr, {},
                  [&](const IdIndex::Entry& entry) { return entry.arrived_ms < published_ms; })
      .has_value();
}

}  // namespace tarry
