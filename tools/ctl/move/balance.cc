// The balance with which a move ends.
#include <iostream>

#include "ctl/move/move.h"

namespace ctl {

void Balance::note_moved(const QueuePlace& place, std::optional<uint64_t> count) {
  Account& account = accounts_[place];
  account.has_link = count.has_value();
  const uint64_t moved = count.value_or(0);
  if (!account.moved_before) account.moved_before = moved;
  const uint64_t last = std::exchange(account.count_of_links, moved);
  account.moved += moved >= last ? moved - last : moved;
}

/// Statistics lag, so the first look may not show all that was there, or may still show what an
/// earlier run has moved. What comes after that lag has arrived during the move.
void Balance::note_there(const QueuePlace& place, uint64_t messages, const std::string& why) {
  Account& account = accounts_[place];
  const auto now = std::chrono::steady_clock::now();
  if (!account.lag_ends_at) account.lag_ends_at = now + lag_;
  if (now <= *account.lag_ends_at && account.moved == account.moved_before.value_or(0)) {
    account.found =
        account.moved > 0 ? account.moved + messages : std::max(account.found, messages);
  }
  account.left = why.empty() ? 0 : messages;
  account.why = why;
}

Json Balance::rows() const {
  Json rows = Json::array();
  for (const auto& [place, account] : accounts_) {
    const uint64_t known = account.moved + account.left;
    std::string note = account.left > 0 ? account.why : "";
    if (known < account.found) {
      note += (note.empty() ? "" : "; ") + std::to_string(account.found - known) +
              (account.has_link || !account.why.empty()
                   ? " expired there or went to a client there"
                   : " have left it, but it has no federation link here to count them");
    } else if (known > account.found) {
      note = std::to_string(known - account.found) + " arrived there during the move";
    }
    rows.push_back({{"vhost", place.first},
                    {"queue", place.second},
                    {"found", account.found},
                    {"moved", account.moved},
                    {"left", account.left},
                    {"note", note}});
  }
  return rows;
}

void Balance::print() const {
  Json used = Json::array();
  uint64_t found = 0, moved = 0, left = 0;
  for (const Json& row : rows()) {
    if (row.at("found") == 0 && row.at("moved") == 0) continue;
    used.push_back(row);
    found += number_at(row, "found");
    moved += number_at(row, "moved");
    left += number_at(row, "left");
  }
  std::cout << "\nThe balance:\n";
  if (!used.empty())
    print_rows(used, {"vhost", "queue", "found", "moved", "left", "note"}, Format::table, true);
  std::cout << counted(found, "message") << " found, " << moved << " moved and " << left
            << " left behind; " << counted(accounts_.size() - used.size(), "queue")
            << " had no messages\n";
}

}  // namespace ctl
