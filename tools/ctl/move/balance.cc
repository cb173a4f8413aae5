#include "ctl/move/balance.h"

#include <algorithm>
#include <iostream>

#include "ctl/move/survey.h"

namespace ctl {
namespace {

uint64_t excess(uint64_t more, uint64_t less) { return more - std::min(more, less); }

}  // namespace

bool Balance::Sum::note(uint64_t count) {
  const uint64_t before = std::exchange(last, count).value_or(count);
  total += count >= before ? count - before : count;
  return count >= before;
}

void Balance::note_shovels(const std::map<QueuePlace, Shovels::Status>& shovels) {
  for (auto& [place, account] : accounts_) {
    if (!shovels.contains(place) && !account.moved.note(0)) account.is_complete = false;
  }
  for (const auto& [place, shovel] : shovels) {
    Account& account = accounts_[place];
    if (!account.moved.last && has_looked_) account.moved.last = 0;
    if (!account.moved.last) account.moved_before = shovel.moved;
    const std::string node = std::exchange(account.node, shovel.node);
    if (!node.empty() && node != shovel.node) {
      account.moved.last = 0;
      account.is_complete = false;
    }
    if (!account.moved.note(shovel.moved)) account.is_complete = false;
  }
}

void Balance::note_queue(const Json& queue, const std::string& why, const Readers& readers) {
  Account& account = accounts_[place_of(queue)];
  const uint64_t messages = messages_in(queue);
  const MoveClock::time_point now = MoveClock::now();
  if (!account.moved.last) account.moved.last = 0;
  // All counts of a queue that is new are of this move.
  if (has_looked_ && (!account.lag_ends_at || account.is_deleted))
    account.published.last = account.acked.last = 0;
  const uint64_t without_ack =
      acks_include_all ? 0 : stat_of(queue, "deliver_no_ack") + stat_of(queue, "get_no_ack");
  const bool goes_on = account.published.note(stat_of(queue, "publish"));
  if (!account.acked.note(stat_of(queue, "ack") + without_ack) || !goes_on)
    account.is_complete = false;
  if (!account.lag_ends_at) {
    account.lag_ends_at = has_looked_ ? now - lag_ : now + lag_;
    account.found = has_looked_ ? 0 : messages;
  }
  // Statistics lag, so the first look may not show all that was there, or may still show what an
  // earlier run has moved.
  if (now <= *account.lag_ends_at && account.moved.total == 0) {
    if (account.moved_before > 0) {
      account.found = messages;
    } else if (account.acked.total == 0) {
      account.shown_late += excess(messages, account.found);
      account.found = std::max(account.found, messages);
    }
  }
  account.left = why.empty() ? 0 : messages;
  account.why = why;
  account.was_read_there = account.was_read_there || readers.were_there(place_of(queue));
  account.may_wait = readers.may_be_wait_queue(queue);
  account.is_deleted = false;
}

void Balance::note_deletions(const Queues& there) {
  has_looked_ = true;
  for (auto& [place, account] : accounts_) {
    if (there.contains(place)) continue;
    account.is_deleted = true;
    account.left = 0;
  }
  // A client's own queues come and go, and their messages are no part of the move.
  std::erase_if(accounts_, [](const auto& one) {
    const Account& account = one.second;
    const bool was_used = account.why.empty() && account.found + account.published.total > 0;
    return account.is_deleted && !was_used && account.moved.total + account.moved_before == 0;
  });
}

void Balance::note_gap() {
  for (auto& [place, account] : accounts_) account.is_complete = false;
}

Json Balance::rows() const {
  Json rows = Json::array();
  for (const auto& [place, account] : accounts_) {
    const uint64_t found = account.found + account.moved_before;
    const uint64_t moved = account.moved.total + account.moved_before;
    // The shovel's acknowledgements are among those there. Its last ones from before this run may
    // show late, and must not pass for a reader's.
    const bool is_known =
        account.is_complete && (account.moved_before == 0 || account.was_read_there);
    const uint64_t consumed = is_known ? excess(account.acked.total, account.moved.total) : 0;
    const uint64_t known = moved + consumed + account.left;
    // No counter shows the dead letters that arrive.
    const uint64_t arrived =
        std::max(excess(account.published.total, account.shown_late), excess(known, found));
    const uint64_t unaccounted = found + arrived - known;
    Json notes = Json::array();
    if (account.left > 0) notes.push_back(account.why);
    if (account.moved_before > 0)
      notes.push_back(std::to_string(account.moved_before) + " had moved before this run");
    if (unaccounted > 0 && account.may_wait)
      notes.push_back("what has fallen due in a wait queue is unaccounted for");
    if (unaccounted > 0 && account.is_deleted) notes.push_back("it was deleted there");
    if (unaccounted > 0 && !account.is_complete)
      notes.push_back("counts were lost on the way, so more may have been moved or consumed");
    rows.push_back({{"vhost", place.first},
                    {"queue", place.second},
                    {"found", found},
                    {"arrived", arrived},
                    {"moved", moved},
                    {"consumed", consumed},
                    {"left", account.left},
                    {"unaccounted", unaccounted},
                    {"note", joined(notes, "; ")}});
  }
  return rows;
}

void Balance::print() const {
  const std::vector<std::string> columns{"vhost",    "queue", "found",       "arrived", "moved",
                                         "consumed", "left",  "unaccounted", "note"};
  Json used = Json::array();
  for (const Json& row : rows()) {
    if (row.at("found") != 0 || row.at("arrived") != 0) used.push_back(row);
  }
  const auto total = [&used](const char* column) {
    uint64_t sum = 0;
    for (const Json& row : used) sum += number_at(row, column);
    return sum;
  };
  std::cout << "\nThe balance:\n";
  if (!used.empty()) print_rows(used, columns, Format::table, true);
  std::cout << counted(total("found"), "message") << " found and " << total("arrived")
            << " arrived there; " << total("moved") << " moved, " << total("consumed")
            << " consumed there, " << total("left") << " left behind and " << total("unaccounted")
            << " unaccounted for; " << counted(accounts_.size() - used.size(), "queue")
            << " had no messages\n";
  if (std::ranges::any_of(accounts_, [](const auto& one) { return one.second.moved_before > 0; })) {
    std::cout << "What had moved before this run counts as found and moved. What was consumed "
                 "there before it is not counted.\n";
  }
  if (total("unaccounted") == 0) return;
  std::cout << "The old broker's statistics do not say where those went. They may have fallen due, "
               "expired, or been cancelled, rejected or purged there, and the figures of a busy "
               "queue can be off by some seconds of its traffic.\n";
}

}  // namespace ctl
