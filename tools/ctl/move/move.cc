// The course of a move: the checks and the copy, and then one look after the other.
#include <algorithm>
#include <iostream>
#include <thread>

#include "ctl/move/balance.h"
#include "ctl/move/definitions.h"
#include "ctl/move/leases.h"
#include "ctl/move/leftovers.h"
#include "ctl/move/planner.h"
#include "ctl/move/retry_proposals.h"
#include "ctl/terminal.h"
#include "tarrymq/runtime/shell_word.h"

namespace ctl {
namespace {

using std::chrono::seconds;

/// Ends the command before messages can be lost. It is no Failure, which a look would ride out.
struct Stop {
  Differences differences;
};

std::string line_about(const QueuePlace& place, const std::string& how) {
  return printable(queue_label(place) + ": " + how);
}

/// Names each leftover and ends the command, unless there are none. `outcome` says how things
/// stand.
void fail_for(const std::vector<Leftover>& leftovers, const std::string& outcome) {
  if (leftovers.empty()) return;
  for (const Leftover& one : leftovers)
    std::cerr << printable(one.what + " (--leave " + tarry::shell_word(one.name) + ")") << "\n";
  throw Failure{kExitRefused,
                outcome + ", because " + counted(leftovers.size(), "thing") +
                    " would be lost with the old broker; bring each here, remove it there or name "
                    "it in --leave, and run the command again"};
}

/// Prints what is left on the old broker, and how a move has ended.
class Progress {
 public:
  Progress(Session& session, const MoveOptions& options) : session_(session), options_(options) {}

  /// Prints nothing if it is the same as before, or if that was only moments ago. A table in which
  /// only figures have changed waits longer.
  void show(Json::array_t rows, const Json& clients, bool is_busy) {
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

  void finish(const Balance& balance, const std::vector<std::string>& proposals,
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

 private:
  Session& session_;
  const MoveOptions& options_;
  Json shown_;
  std::map<QueuePlace, std::string> notes_;
  MoveClock::time_point next_at_{}, next_figures_at_{};
};

class Move {
 public:
  Move(Session& session, const MoveOptions& options, OldAddress old, VhostFilter vhosts, Target api)
      : session_(session),
        options_(options),
        vhosts_(std::move(vhosts)),
        there_(std::move(api)),
        shovels_(here_, std::move(old), vhosts_,
                 [this](const std::string& line) { remark(line); }) {}

  void run() {
    look_at_old_broker();
    refuse_this_broker();
    check_names("--drain", options_.drain);
    check_names("--wait-queue", options_.wait);
    copy_definitions();
    if (!options_.dry_run) {
      compare();
      if (!differences_.empty()) throw Stop{differences_};
      fail_for(left_, "the move has stopped");
    }
    act();
    if (!options_.dry_run) watch();
    progress_.finish(balance_, retry_proposals(definitions_, survey_.queues, readers_),
                     !options_.dry_run && left_.empty());
    fail_for(left_, "the move is not done");
  }

 private:
  /// What cannot be watched should fail before anything is changed.
  void look_at_old_broker() {
    try {
      overview_ = there_.get(path("overview"));
      if (vhosts_.name && there_.try_call("GET", path("vhosts", *vhosts_.name)).status == 404)
        throw Failure{kExitNotFound, "it has no vhost '" + *vhosts_.name + "'"};
      survey_ = Survey::of(there_, vhosts_);
      const auto patience_end = MoveClock::now() + seconds(15);
      while (lacks_figures(survey_.queues) && MoveClock::now() < patience_end) {
        std::this_thread::sleep_for(seconds(1));
        survey_ = Survey::of(there_, vhosts_);
      }
    } catch (const Failure& failure) {
      throw Failure{failure.code, "the old broker: " + failure.line};
    }
    const bool is_tarrymq = at_path(overview_, "product_name") == "TarryMQ";
    balance_.acks_include_all = is_tarrymq;
    if (is_tarrymq && !hand_overs_.enable()) {
      remark(
          "the old broker is older than 0.27, so its waiting jobs fall due there, and a cancel "
          "here misses them; upgrade it first to move them");
    }
    hand_overs_.look(survey_);
    queues_here_ = queues_of(here_, vhosts_);
  }

  void watch() {
    session_.say(
        "The links are set up. Unless one is reported below, move the consumers to this broker, "
        "and then the publishers. You can interrupt this command and run it again, and the links "
        "keep working meanwhile.");
    for (std::string last_trouble;;) {
      const MoveClock::time_point start = MoveClock::now();
      bool done = false;
      const std::string trouble = try_look([&] { done = step(start); });
      if (done) return;
      if (!trouble.empty()) {
        used_at_ = busy_at_ = MoveClock::now();
        balance_.note_gap();
      }
      if (!trouble.empty() && trouble != last_trouble) session_.say("trying again: " + trouble);
      last_trouble = trouble;
      // A broker with many queues should not spend its time on these lists.
      using Duration = MoveClock::duration;
      const Duration took = trouble.empty() ? MoveClock::now() - start : Duration();
      const Duration usual = std::clamp<Duration>(10 * took, seconds(1), seconds(5));
      std::this_thread::sleep_for(std::max(std::min<Duration>(settle_ / 6, usual), 2 * took));
    }
  }

  void check_names(const std::string& option, const std::vector<std::string>& names) const {
    for (const std::string& name : names) {
      const auto has_it = [&](const auto& one) { return one.first.second == name; };
      if (std::ranges::none_of(survey_.queues, has_it))
        throw Failure{kExitNotFound, option + ": the old broker has no queue '" + name + "'"};
    }
  }

  void refuse_this_broker() {
    const auto marks = [](Client& broker) {
      const Json overview = broker.get(path("overview"));
      return Json{at_path(overview, "node"), at_path(overview, "listeners"),
                  broker.get(path("users"))};
    };
    if (marks(there_) == marks(here_))
      throw Failure{kExitUsage, "--management and --uri name the same broker"};
  }

  void remark(const std::string& line) {
    constexpr size_t kRememberedMax = 100'000;
    if (remarked_.size() == kRememberedMax) remarked_.clear();
    if (!line.empty() && remarked_.insert(line).second) session_.say(line);
  }

  /// Returns the queues that are to be copied again, once each time: those that are missing here,
  /// and those whose reader may have declared them anew, without the bindings that others made.
  std::set<QueuePlace> due_for_a_copy() {
    std::set<std::pair<QueuePlace, bool>> reasons;
    std::set<QueuePlace> due;
    for (const auto& [place, queue] : survey_.queues) {
      const Json& here = queue_at(queues_here_, place);
      if (!why_it_stays(queue, here, options_).empty() ||
          !(here.is_null() || (deletes_itself(here) && readers_.are_here(place))))
        continue;
      if (!copied_for_.contains(*reasons.emplace(place, here.is_null()).first)) due.insert(place);
    }
    copied_for_ = std::move(reasons);
    return due;
  }

  /// Copies all definitions at first, and later those that the old broker has gained.
  void copy_definitions() {
    const bool first = definitions_.is_null();
    Json now = with_listed(there_.get(path("definitions")), survey_);
    const std::set<QueuePlace> again = first ? std::set<QueuePlace>() : due_for_a_copy();
    if (now == definitions_ && again.empty()) return;
    if (!first) queues_here_ = queues_of(here_, vhosts_);
    std::vector<std::string> remarks = removed_bindings(definitions_, now, vhosts_);
    const Json copy = definitions_to_copy(now, definitions_since(definitions_, now, again),
                                          here_.get(path("definitions")), vhosts_, remarks);
    if (first && !copy.contains("vhosts"))
      throw Failure{kExitNotFound,
                    "the old broker has no vhost '" + vhosts_.name.value_or("/") + "'"};
    for (const std::string& line : remarks) remark(line);
    if (std::ranges::any_of(copy, [](const Json& section) { return section.is_array(); })) {
      if (!first && now != definitions_)
        session_.say("The old broker has changed, so this will " + import_plan(copy, {}) + ".");
      import(copy, first);
    }
    if (!options_.dry_run) {
      left_ = leftovers_.of_definitions(now, here_.get(path("definitions")), vhosts_, false);
      for (const Leftover& one : first ? std::vector<Leftover>() : left_)
        remark(printable(one.what));
    }
    definitions_ = std::move(now);
  }

  void import(const Json& copy, bool first) {
    Prediction found = predict({overview_, survey_.queues, queues_here_}, copy, here_);
    // A queue that appears later is copied all the same, and compare() holds it.
    if (first) found.endangered.merge(found.expected);
    if (!unless_accepted(found.endangered).empty()) throw Stop{found.endangered};
    if (first) remark(found.lost_limits);
    const auto plan = [&] {
      return import_plan(copy, std::nullopt) + ", and set up shovels for the queues of " +
             counted(copy.at("vhosts").size(), "vhost");
    };
    if (options_.dry_run) {
      for (const Json& line : found.skipped) remark("skipped or changed: " + cell(line));
      return session_.say("This would " + plan() + ".");
    }
    if (first) session_.confirm(plan);
    for (const Json& line : at_path(here_.send("POST", path("definitions"), copy), "skipped"))
      remark("skipped or changed: " + cell(line));
    hand_overs_.expect_jobs();
    queues_here_ = queues_of(here_, vhosts_);
  }

  Differences unless_accepted(Differences found) {
    if (!options_.accept_differences) return found;
    for (const auto& [place, how] : found) remark("accepted: " + line_about(place, how));
    return {};
  }

  /// Finds the queues that must get no messages from there.
  void compare() {
    queues_here_ = queues_of(here_, vhosts_);
    std::set<QueuePlace> only_there;
    for (const Json& exchange : survey_.exchanges) only_there.insert(place_of(exchange));
    for (const Json& exchange : here_.get(path("exchanges"), {{"columns", "vhost,name"}}))
      only_there.erase(place_of(exchange));
    remark(about_lost_limits({overview_, survey_.queues, queues_here_}));
    differences_ =
        unless_accepted(differences({overview_, survey_.queues, queues_here_}, only_there));
  }

  /// Returns whether all has moved that can. If nothing is left, it has removed the links unless
  /// they are to stay.
  /// Time counts only up to its `start`, because a slow step must not pass for a quiet one.
  bool step(MoveClock::time_point start) {
    look_again();
    try {
      copy_definitions();
    } catch (const Failure&) {
      copied_for_.clear();
      throw;
    }
    compare();
    for (const auto& [place, how] : differences_) remark("held back: " + line_about(place, how));
    const bool is_hindered = act();
    if (!is_hindered) unhindered_at_ = MoveClock::now();
    // Statistics lag, and whoever changes both brokers changes one of them first.
    if (is_hindered && MoveClock::now() - unhindered_at_ >= settle_) throw Stop{differences_};
    if (start - busy_at_ < settle_) return false;
    left_ = leftovers_.of_definitions(definitions_, here_.get(path("definitions")), vhosts_, true);
    std::ranges::move(leftovers_.of_messages(survey_, overview_), std::back_inserter(left_));
    if (at_path(overview_, "product_name") == "TarryMQ") {
      std::ranges::move(leftovers_.copy_trashes(there_, here_, vhosts_), std::back_inserter(left_));
    }
    if (left_.empty() && !options_.keep_links) hand_overs_.end(seconds(session_.target.timeout_s));
    return true;
  }

  void keep_leases() {
    leases_.renew_here(survey_, queues_here_);
    std::set<QueuePlace> restored;
    const std::string trouble =
        try_look([&] { restored = leases_.restore_there(survey_, queues_here_, readers_); });
    if (!trouble.empty())
      remark("a queue that deleted itself there cannot be declared: " + trouble);
    for (const QueuePlace& place : restored) {
      session_.say(line_about(place,
                              "it deleted itself there when its last reader left, and is declared "
                              "again; start a worker here before you stop the last one there"));
      shovels_.hurry(place);
    }
    if (!restored.empty()) look_again();
  }

  void look_again() {
    Survey survey = Survey::of(there_, vhosts_);
    hand_overs_.look(survey);
    survey_ = std::move(survey);
  }

  void report_trouble(const QueuePlace& place) {
    const auto shovel = shovels_.status().find(place);
    // An idle queue has no row in which a wrong address would show.
    if (shovel != shovels_.status().end() && shovel->second.is_down)
      remark("a link cannot run: " + shovel->second.error);
    const Json& here = queue_at(queues_here_, place);
    if (stat_of(here, "publish") > 0 && messages_in(here) > 0 && readers_.are_there(place) &&
        !readers_.were_here(place)) {
      remark(line_about(place,
                        "it gets messages here, which its readers on the old broker cannot reach; "
                        "move them before these messages are late or expire"));
    }
  }

  void carry_out(const Planner::Plan& plan) {
    for (const auto& [place, wish] : plan.wishes) {
      if (wish.pace != Pace::whole) continue;
      hand_overs_.begin(place);
      if (survey_.consumers.contains(place) && !readers_.were_here(place)) {
        remark(line_about(place,
                          "a job was cancelled or replaced here, so all its jobs come here; "
                          "move its consumers now, because they get none there"));
      }
    }
    shovels_.set(plan.wishes);
  }

  /// Brings the shovels in step with what the brokers have shown, and shows what is left. Returns
  /// whether a difference keeps messages or clients there.
  bool act() {
    readers_.note(survey_, queues_here_);
    if (!options_.dry_run) {
      keep_leases();
      hand_overs_.expect_jobs();
    }
    shovels_.read_status(hand_overs_);
    balance_.note_shovels(shovels_.status());
    for (const auto& [place, queue] : survey_.queues) {
      balance_.note_queue(queue, why_it_stays(queue, queue_at(queues_here_, place), options_),
                          readers_);
      report_trouble(place);
    }
    balance_.note_deletions(survey_.queues);
    if (!survey_.clients.empty()) used_at_ = MoveClock::now();
    const bool is_deserted =
        !options_.dry_run && survey_.clients.empty() && MoveClock::now() - used_at_ >= settle_;
    Planner::Plan plan = planner_.plan({survey_, queues_here_, readers_, differences_,
                                        shovels_.status(), hand_overs_, is_deserted});
    if (plan.is_busy) busy_at_ = MoveClock::now();
    if (!options_.dry_run) carry_out(plan);
    progress_.show(std::move(plan.rows), survey_.clients, plan.is_busy);
    return plan.is_hindered;
  }

  Session& session_;
  const MoveOptions& options_;
  const VhostFilter vhosts_;
  const std::chrono::milliseconds settle_{options_.settle_ms};
  Client there_;
  Client& here_ = session_.client();

  // What the brokers last said.
  Json overview_, definitions_;
  Survey survey_;
  Queues queues_here_;

  HandOvers hand_overs_{there_, here_, vhosts_};
  Shovels shovels_;
  Readers readers_{settle_ / 3};
  Leases leases_{there_, here_};
  Planner planner_{options_, there_};
  Balance balance_{settle_};
  Progress progress_{session_, options_};
  Leftovers leftovers_{options_};
  std::vector<Leftover> left_;
  Differences differences_;
  std::set<std::string> remarked_;
  std::set<std::pair<QueuePlace, bool>> copied_for_;  // and whether it was missing
  /// When the old broker last had a client, and when it last had anything that must move.
  MoveClock::time_point used_at_ = MoveClock::now(), busy_at_ = used_at_;
  MoveClock::time_point unhindered_at_ = used_at_;
};

}  // namespace

void run_move(Session& session, const MoveOptions& options, OldAddress old, VhostFilter vhosts,
              Target api) {
  try {
    Move(session, options, std::move(old), std::move(vhosts), std::move(api)).run();
  } catch (const Stop& stop) {
    std::string lines;
    for (const auto& [place, how] : stop.differences) lines += line_about(place, how) + "\n";
    std::cerr << lines;
    throw Failure{kExitRefused,
                  "the move has stopped, because " + counted(stop.differences.size(), "queue") +
                      " can lose messages here; correct the settings here and run the command "
                      "again, or add --accept-differences"};
  }
}

}  // namespace ctl
