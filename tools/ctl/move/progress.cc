#include "ctl/move/progress.h"

#include <algorithm>
#include <iostream>

#include "ctl/display_text.h"
#include "tarrymq/runtime/duration.h"

namespace ctl {

void Progress::show(Json::array_t rows, const Json& clients, bool is_busy) {
  constexpr size_t kRowsShownMax = 40, kClientsShownMax = 5;
  constexpr int kPauseMaxMs = 5000, kPausesForFigures = 12;
  std::ranges::stable_sort(rows, std::greater(),
                           [](const Json& row) { return number_at(row, "messages"); });
  const Json state{{"queues", rows}, {"clients", clients}, {"settling", !is_busy}};
  std::map<QueuePlace, std::string> notes;
  for (const Json& row : rows)
    notes[{text_at(row, "vhost"), text_at(row, "queue")}] = text_at(row, "note");
  const bool is_news = session_.format() == Format::json || notes != notes_ ||
                       state.at("settling") != at_path(shown_, "settling");
  const MoveClock::time_point now = MoveClock::now();
  if (now < (is_news ? next_at_ : next_figures_at_) || state == std::exchange(shown_, state))
    return;
  notes_ = std::move(notes);
  const std::chrono::milliseconds pause(std::min(options_.settle_ms / 6, kPauseMaxMs));
  next_at_ = now + pause;
  next_figures_at_ = now + kPausesForFigures * pause;
  if (session_.format() == Format::json) {
    std::cout << json_line(state) << std::endl;
    return;
  }
  std::cout << "\nLeft on the old broker at " << tarry::instant_text(now_ms()) << ":\n";
  const size_t all = rows.size();
  rows.resize(std::min(all, kRowsShownMax));
  // A note may be a link's error, so the lines are not cut.
  if (all > 0)
    print_rows(rows, {"vhost", "queue", "messages", "consumers", "publishing", "note"},
               Format::table, true);
  if (all > rows.size()) std::cout << "and " << counted(all - rows.size(), "more queue") << "\n";
  std::cout << counted(clients.size(), "client connection");
  for (size_t i = 0; i < std::min(clients.size(), kClientsShownMax); ++i)
    std::cout << (i == 0 ? ": " : ", ") << cell(clients[i]);
  if (clients.size() > kClientsShownMax) std::cout << ", ...";
  if (!is_busy) {
    std::cout << ", and nothing to move. That has to last for "
              << tarry::duration_text(static_cast<uint64_t>(options_.settle_ms)) << ".";
  }
  std::cout << std::endl;
}

void Progress::finish(const Balance& balance, const std::vector<std::string>& proposals,
                      bool is_done) const {
  if (session_.format() == Format::json) {
    Json result{{"done", is_done}, {"proposals", proposals}};
    if (!options_.dry_run) result["balance"] = balance.rows();
    std::cout << json_line(result) << "\n";
    return;
  }
  if (!options_.dry_run) balance.print();
  if (!options_.dry_run && !is_done) return;
  std::cout << (options_.dry_run      ? "\nthis was a dry run, and nothing was changed\n"
                : options_.keep_links ? "\ndone; move_from --remove-links removes the links\n"
                                      : "\ndone\n");
  if (proposals.empty()) return;
  std::cout << "\nThese retry rules can replace wait queues, once the consumers reject a failed "
               "message with requeue:\n";
  for (const std::string& command : proposals) std::cout << "  " << printable(command) << "\n";
}

}  // namespace ctl
