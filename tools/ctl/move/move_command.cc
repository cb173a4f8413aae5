// `tarrymqctl move_from`: sets a move up, and watches the old broker until nothing is left there.
#include <algorithm>
#include <chrono>
#include <iostream>
#include <thread>

#include "ctl/display_text.h"
#include "ctl/move/differences.h"
#include "ctl/move/move.h"
#include "ctl/terminal.h"
#include "tarrymq/io/uri.h"
#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/spaces.h"

namespace ctl {
namespace {

using MoveClock = std::chrono::steady_clock;

constexpr size_t kShovelsMax = 50;  // at a time
constexpr size_t kRowsShownMax = 40, kClientsShownMax = 5;
// RabbitMQ's statistics are up to 5 s old, and it caches them for as long again.
constexpr int kSettleMs = 30'000;
constexpr const char* kQueueColumns =
    "vhost,name,exclusive,auto_delete,internal,arguments,effective_policy_definition,"
    "messages_planned,keeps_jobs,"
    "retry_enabled,consumers,messages,messages_delayed,messages_dead_lettering,messages_dlx,"
    "message_bytes_ready,message_stats,dead_letter_queue,type,durable,policy,delivery_limit";
constexpr const char* kWaitNote = "wait queue: its messages fall due there, or --drain moves them";
constexpr const char* kNoDefaultLimit =
    "some quorum queues have RabbitMQ's default delivery limit there and none here, so a message "
    "that always fails keeps coming back; give them a retry rule or a policy with delivery-limit";

struct MoveOptions {
  std::string from, management;
  std::vector<std::string> drain, wait;
  int settle_ms = kSettleMs;
  bool dry_run = false, keep_links = false, remove_links = false, accept_differences = false;
};

/// Splits the old broker's URI into its address, its vhost and the defaults for its HTTP API.
OldAddress read_old_uri(std::string_view text, VhostFilter& vhosts, Target& api) {
  text = tarry::without_white_space(text);
  const tarry::UriParts parts = tarry::UriParts::split(text);
  const auto end = static_cast<size_t>(parts.server.data() - text.data()) + parts.server.size();
  const auto uri = tarry::Uri::parse(text, tarry::kBrokerForm);
  if (text.find('@', end) != text.npos || (parts.server.empty() && !parts.login)) {
    throw Failure{kExitUsage,
                  "the old broker must have the form amqp://user:password@host:5672, with "
                  "characters such as / and ? in the password percent-encoded"};
  }
  if (!uri) throw Failure{kExitUsage, "the old broker's URI: " + uri.error()};
  OldAddress old{std::string(text.substr(0, end)), uri->query};
  if (uri->tls) {
    api.scheme = "https";
    api.port = 15671;
  }
  api.host = uri->where.host;
  api.user = uri->user.value_or(api.user);
  api.password = uri->password.value_or(api.password);
  if (uri->user && !uri->password) {
    api.password = password_or_stdin("");
    old.server.insert(old.server.rfind('@'), ":" + encode(api.password));
  }
  if (!uri->vhost) return old;
  if (!vhosts.admits(*uri->vhost))
    throw Failure{kExitUsage, "the old broker's URI names another vhost than --vhost"};
  vhosts.name = uri->vhost;
  return old;
}

Queues queues_of(Client& broker, const VhostFilter& vhosts) {
  Queues queues;
  const Query query{{"columns", kQueueColumns}, {"hide_companions", "true"}};
  for (Json& queue : vhosts.select(broker.get(path("queues"), query)))
    queues[place_of(queue)].swap(queue);
  // A shovel that ends by itself marks its connection with such a queue.
  std::erase_if(queues, [](const auto& one) {
    return one.first.second.starts_with("tarry.drain.") && at_path(one.second, "exclusive") == true;
  });
  return queues;
}

/// Returns whether the queue here would drop or dead-letter messages because of those from there.
bool would_overflow(const Json& there, const Json& here) {
  const auto exceeds = [&](const char* key, const char* figure) {
    const Json limit = setting_of(here, key);
    return limit.is_number() && limit < number_at(there, figure) + number_at(here, figure);
  };
  return setting_of(here, "overflow") != "reject-publish" &&
         (exceeds("max-length", "messages") || exceeds("max-length-bytes", "message_bytes_ready"));
}

/// Returns why a queue does not move, or "" if it does.
std::string why_it_stays(const Json& there, const Json& here) {
  if (at_path(there, "arguments.x-queue-type") == "stream")
    return "stream: it is declared here, but its messages stay there";
  if (at_path(there, "internal") == true) return "";
  // An export may leave out a queue that the server has named.
  const bool is_private = at_path(there, "exclusive") == true ||
                          at_path(there, "auto_delete") == true ||
                          (here.is_null() && text_at(there, "name").starts_with("amq.gen-"));
  return is_private ? "it belongs to its clients, and does not move" : "";
}

/// Ends the command before messages can be lost. It is no Failure, which a look would ride out.
struct Stop {
  Differences differences;
};

class Move {
 public:
  Move(Session& session, const MoveOptions& options, OldAddress old, VhostFilter vhosts, Target api)
      : session_(session),
        options_(options),
        old_(std::move(old)),
        vhosts_(std::move(vhosts)),
        there_(std::move(api)) {}

  void run() {
    try {
      move();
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

 private:
  static std::string line_about(const QueuePlace& place, const std::string& how) {
    return printable("queue '" + place.second + "' in vhost '" + place.first + "': " + how);
  }

  void move() {
    try {
      overview_ = there_.get(path("overview"));
      survey();  // What cannot be watched should fail before anything is changed.
      const auto patience_end = MoveClock::now() + std::chrono::seconds(15);
      for (; lacks_figures(queues_) && MoveClock::now() < patience_end; survey())
        std::this_thread::sleep_for(std::chrono::seconds(1));
    } catch (const Failure& failure) {
      throw Failure{failure.code, "the old broker: " + failure.line};
    }
    refuse_this_broker();
    check_names("--drain", options_.drain);
    check_names("--wait-queue", options_.wait);
    copy_definitions(true);
    if (options_.dry_run) {
      read_links();
      look(queues_of(here_, vhosts_));
      return finish("this was a dry run, and nothing was changed");
    }
    compare();
    if (!differences_.empty()) {
      // The copies of an earlier run may hide a policy that has been corrected since.
      if (std::ranges::any_of(here_.get(path("policies")),
                              [](const Json& one) { return is_of_move(text_at(one, "name")); })) {
        link();
        compare();
      }
      if (!differences_.empty()) throw Stop{differences_};
    }
    link();
    session_.say(
        "The links are set up. Unless one is reported below, move the consumers to this broker, "
        "and then the publishers. You can interrupt this command and run it again.");
    for (std::string last_trouble;;) {
      const MoveClock::time_point start = MoveClock::now();
      bool done = false;
      const std::string trouble = try_look([&] { done = step(start); });
      if (done) break;
      if (!trouble.empty()) used_at_ = busy_at_ = MoveClock::now();
      if (!trouble.empty() && trouble != last_trouble) session_.say("trying again: " + trouble);
      last_trouble = trouble;
      // A broker with many queues should not spend its time on these lists.
      std::this_thread::sleep_for(std::max<MoveClock::duration>(
          std::min<MoveClock::duration>(settle_ / 6, std::chrono::seconds(5)),
          trouble.empty() ? 2 * (MoveClock::now() - start) : MoveClock::duration()));
    }
    finish(options_.keep_links ? "done; move_from --remove-links removes the links" : "done");
  }

  void check_names(const std::string& option, const std::vector<std::string>& names) const {
    for (const std::string& name : names) {
      if (std::ranges::none_of(queues_, [&](const auto& one) { return one.first.second == name; }))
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
    if (remarked_.insert(line).second) session_.say(line);
  }

  void copy_definitions(bool first) {
    definitions_ = there_.get(path("definitions"));
    std::vector<std::string> remarks;
    const Json copy =
        definitions_to_copy(definitions_, here_.get(path("definitions")), vhosts_, remarks);
    if (!copy.contains("vhosts"))
      throw Failure{kExitNotFound,
                    "the old broker has no vhost '" + vhosts_.name.value_or("/") + "'"};
    for (const std::string& line : remarks) {
      // An import changes some policies, so they differ from then on.
      if (first || !line.starts_with("policies")) remark(line);
    }
    const Queues queues_here = queues_of(here_, vhosts_);
    auto found = predict({overview_, queues_, queues_here}, copy, here_);
    if (!found && !options_.accept_differences) throw Failure{kExitRefused, kCannotPredict};
    // A queue that appears later is copied all the same, and compare() holds it.
    if (found && first) found->endangered.merge(found->expected);
    if (found && !unless_accepted(found->endangered).empty()) throw Stop{found->endangered};
    const auto plan = [&] {
      return import_plan(copy, std::nullopt) + ", and federate the queues of " +
             counted(copy.at("vhosts").size(), "vhost");
    };
    if (options_.dry_run) return session_.say("This would " + plan() + ".");
    if (first) session_.confirm(plan);
    for (const Json& line : at_path(here_.send("POST", path("definitions"), copy), "skipped"))
      remark("skipped or changed: " + cell(line));
    moving_vhosts_.clear();
    for (const Json& vhost : copy.at("vhosts")) moving_vhosts_.insert(text_at(vhost, "name"));
  }

  Differences unless_accepted(Differences found) {
    if (!options_.accept_differences) return found;
    for (const auto& [place, how] : found) remark("accepted: " + line_about(place, how));
    return {};
  }

  /// Finds the queues that must get no messages from there, and returns the queues here.
  Queues compare() {
    Queues queues_here = queues_of(here_, vhosts_);
    std::set<QueuePlace> only_there;
    for (const Json& exchange : exchanges_) only_there.insert(place_of(exchange));
    for (const Json& exchange : here_.get(path("exchanges"), {{"columns", "vhost,name"}}))
      only_there.erase(place_of(exchange));
    for (const auto& [place, queue] : queues_here) {
      const auto there = queues_.find(place);
      if (there != queues_.end() && at_path(there->second, "type") == "quorum" &&
          at_path(there->second, "delivery_limit").is_number() &&
          at_path(queue, "delivery_limit").is_null())
        remark(kNoDefaultLimit);
    }
    differences_ = unless_accepted(differences({overview_, queues_, queues_here}, only_there));
    return queues_here;
  }

  void link() {
    std::set<QueuePlace> held;
    for (const auto& [place, how] : differences_) held.insert(place);
    set_up_links(here_, old_, moving_vhosts_, held);
  }

  void survey() {
    queues_ = queues_of(there_, vhosts_);
    consumers_.clear();
    for (const Json& consumer : there_.get(path("consumers"))) {
      if (!is_of_move(text_at(consumer, "consumer_tag")))
        ++consumers_[place_of(consumer.at("queue"))];
    }
    // An idle publisher shows only as a connection.
    clients_ = Json::array();
    for (const Json& one : vhosts_.select(there_.get(path("connections")))) {
      const std::string label = text_at(one, "client_properties.connection_name");
      if (!text_at(one, "user").empty() && label.find(kMoveName) == std::string::npos)
        clients_.push_back(text_at(one, "user") + " (" + text_at(one, "name") + ")");
    }
    exchanges_ =
        vhosts_.select(there_.get(path("exchanges"), {{"columns", "vhost,name,messages_delayed"}}));
    // LavinMQ counts such messages in an internal queue, RabbitMQ at the exchange, and TarryMQ
    // both.
    for (const Json& exchange : exchanges_) {
      const auto [vhost, name] = place_of(exchange);
      if (number_at(exchange, "messages_delayed") > 0)
        queues_.erase({vhost, "amq.delayed-" + name});
    }
  }

  /// Returns whether the move is done, and then has removed the links unless they are to stay.
  /// Time counts only up to its `start`, because a slow step must not pass for a quiet one.
  bool step(MoveClock::time_point start) {
    survey();
    const Queues queues_here = compare();
    for (const auto& [place, how] : differences_) remark("held back: " + line_about(place, how));
    read_links();  // A link that ends takes its count along.
    link();
    look(queues_here);
    // Statistics lag, and whoever changes both brokers changes one of them first.
    if (MoveClock::now() - unhindered_at_ >= settle_ && is_hindered_) throw Stop{differences_};
    if (start - busy_at_ < settle_) return false;
    read_links();
    if (!options_.keep_links) remove_links(here_, vhosts_);
    return true;
  }

  /// Notes the queues that have a shovel, and what is wrong with each queue's links.
  void read_links() {
    shovelled_.clear();
    link_errors_.clear();
    std::map<QueuePlace, std::optional<uint64_t>> moved;
    for (const Json& link : here_.get(path("federation-links"))) {
      const QueuePlace place{text_at(link, "vhost"), text_at(link, "queue")};
      if (link.at("upstream") != kMoveName || !vhosts_.admits(place.first)) continue;
      moved[place] = number_at(link, "forwarded") + number_at(link, "drained");
      if (link.at("status") == "running") continue;
      const std::string& error = link_errors_[place] = text_at(link, "error");
      // An idle queue has no row in which a wrong address would show.
      if (!error.empty() && queues_.contains(place)) remark("a link cannot run: " + error);
    }
    for (const Json& link : here_.get(path("shovels"))) {
      if (!is_of_move(text_at(link, "name")) || !vhosts_.admits(text_at(link, "vhost"))) continue;
      const QueuePlace place{text_at(link, "vhost"), text_at(link, "src_queue")};
      shovelled_.insert(place);
      link_errors_[place] = text_at(link, link.contains("reason") ? "reason" : "last_error");
    }
    for (const auto& [place, queue] : queues_) balance_.note_moved(place, moved[place]);
  }

  /// It looks again only when that message has expired.
  bool waits_by_expiration(const WaitQueues& wait_queues, const Json& queue) {
    MoveClock::time_point& due_at = due_at_[place_of(queue)];
    if (MoveClock::now() < due_at) return true;
    const auto wait_ms = wait_queues.wait_of_next_message(there_, queue);
    due_at = MoveClock::now() + std::chrono::milliseconds(wait_ms.value_or(0));
    return wait_ms.has_value();
  }

  /// Says what a queue waits for, and arranges its copy or its shovel if it needs one.
  std::string treat(const QueuePlace& place, const Json& queue, const Json& here, bool is_published,
                    const WaitQueues& wait_queues) {
    const bool asked = std::ranges::count(options_.drain, place.second) > 0;
    const uint64_t messages = number_at(queue, "messages");
    if (at_path(queue, "internal") == true) return "its messages fall due there";
    if (here.is_null() && !options_.dry_run) {
      is_copy_due_ = missing_.insert(place).second || is_copy_due_;
      return "it does not exist here";
    }
    missing_.erase(place);
    if (const auto found = differences_.find(place); found != differences_.end()) {
      is_hindered_ = true;
      return "held back: " + found->second;
    }
    std::string error = link_errors_[place];
    if (shovelled_.contains(place)) return error.empty() ? "a shovel drains it" : error;
    if (!queue.contains("messages")) return "the old broker has no figures for it";
    if (!asked &&
        (wait_queues.waits_by_ttl(queue) || std::ranges::count(options_.wait, place.second)))
      return kWaitNote;
    // While a client is left there, it may want these messages, or be about to reconnect.
    const bool is_deserted =
        !options_.dry_run && clients_.empty() && MoveClock::now() - used_at_ >= settle_;
    if (messages > 0 && (asked || is_deserted)) {
      // The figures may still show the messages that the last shovel has moved.
      const auto last = shovelled_at_.find(place);
      if (last != shovelled_at_.end() && MoveClock::now() - last->second <= settle_ / 2)
        return "a shovel drains it";
      if (!asked && would_overflow(queue, here))
        return "its messages exceed the length limit here; --drain moves them all the same";
      if (shovelled_.size() + to_shovel_.size() < kShovelsMax) {
        if (!asked && waits_by_expiration(wait_queues, queue))
          return due_at_[place] > MoveClock::now() ? kWaitNote : "its last messages have just left";
        to_shovel_.push_back(place);
        shovelled_at_[place] = MoveClock::now();
      }
      return "a shovel drains it";
    }
    if (!error.empty()) return error;
    if (consumers_.contains(place)) return "move its consumers";
    if (messages == 0 && number_at(queue, "messages_planned") > 0)
      return "its planned messages fall due there";
    if (messages == 0 && number_at(queue, "messages_delayed") > 0)
      return "its retries fall due there";
    if (messages > 0 && wait_queues.may_wait(queue))
      return "wait queue, if its messages have an expiration: they then fall due there";
    if (messages > 0 && number_at(here, "consumers") == 0)
      return "no consumer; a shovel drains it when all clients have left";
    return is_published ? "move its publishers" : "its last messages are on their way";
  }

  /// Returns whether a message has come since the last look.
  bool is_published_to(const QueuePlace& place, const Json& queue) {
    const uint64_t count = number_at(queue, "message_stats.publish");
    const auto [last, is_first] = published_.try_emplace(place, count);
    const Json rate = at_path(queue, "message_stats.publish_details.rate");
    return std::exchange(last->second, count) < count || (rate.is_number() && rate > 0);
  }

  void look(const Queues& queues_here) {
    if (!clients_.empty()) used_at_ = MoveClock::now();
    bool is_busy = !clients_.empty() || !shovelled_.empty();
    Json::array_t rows;
    to_shovel_.clear();
    is_hindered_ = false;
    for (const auto& [place, count] : consumers_) consumed_.insert(place);
    for (const auto& [place, queue] : queues_here) {
      if (number_at(queue, "consumers") > 0) consumed_.insert(place);
    }
    const WaitQueues wait_queues(definitions_, queues_, consumed_);
    for (const auto& [place, queue] : queues_) {
      const auto found = queues_here.find(place);
      const Json here = found == queues_here.end() ? Json() : found->second;
      const auto consumers = consumers_.find(place);
      const bool is_consumed = consumers != consumers_.end();
      const uint64_t messages = messages_in(queue);
      const bool is_published = is_published_to(place, queue);
      std::string note = why_it_stays(queue, here);
      balance_.note_there(place, messages, note);
      if (messages == 0 && !is_consumed && !is_published && queue.contains("messages")) continue;
      is_busy = is_busy || note.empty();
      if (note.empty()) note = treat(place, queue, here, is_published, wait_queues);
      rows.push_back({{"vhost", place.first},
                      {"queue", place.second},
                      {"messages", messages},
                      {"consumers", is_consumed ? consumers->second : 0},
                      {"publishing", is_published},
                      {"note", note}});
    }
    for (const Json& exchange : exchanges_) {
      if (number_at(exchange, "messages_delayed") == 0) continue;
      is_busy = true;
      rows.push_back({{"vhost", exchange.at("vhost")},
                      {"queue", exchange.at("name")},
                      {"messages", exchange.at("messages_delayed")},
                      {"note", "delayed exchange: its messages fall due there"}});
    }
    if (is_busy) busy_at_ = MoveClock::now();
    if (!is_hindered_) unhindered_at_ = MoveClock::now();
    show(std::move(rows), is_busy);
    if (options_.dry_run) return;
    start_shovels(here_, old_, to_shovel_);
    if (is_copy_due_) copy_definitions(false);
    is_copy_due_ = false;
  }

  void show(Json::array_t rows, bool is_busy) {
    std::ranges::stable_sort(rows, std::greater(),
                             [](const Json& row) { return number_at(row, "messages"); });
    const Json state{{"queues", rows}, {"clients", clients_}, {"settling", !is_busy}};
    if (state == std::exchange(shown_, state)) return;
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
    std::cout << counted(clients_.size(), "client connection");
    for (size_t i = 0; i < std::min(clients_.size(), kClientsShownMax); ++i)
      std::cout << (i == 0 ? ": " : ", ") << cell(clients_[i]);
    if (clients_.size() > kClientsShownMax) std::cout << ", ...";
    if (!is_busy) {
      std::cout << ", and nothing to move. That has to last for "
                << tarry::duration_text(static_cast<uint64_t>(options_.settle_ms)) << ".";
    }
    std::cout << std::endl;
  }

  void finish(const std::string& words) const {
    const std::vector<std::string> commands =
        WaitQueues(definitions_, queues_, consumed_).retry_proposals();
    if (session_.format() == Format::json) {
      Json result{{"done", !options_.dry_run}, {"proposals", commands}};
      if (!options_.dry_run) result["balance"] = balance_.rows();
      std::cout << json_line(result) << "\n";
      return;
    }
    if (!options_.dry_run) balance_.print();
    std::cout << "\n" << words << "\n";
    if (commands.empty()) return;
    std::cout << "\nThese retry rules can replace wait queues, once the consumers reject a failed "
                 "message with requeue:\n";
    for (const std::string& command : commands) std::cout << "  " << printable(command) << "\n";
  }

  Session& session_;
  const MoveOptions& options_;
  const OldAddress old_;
  const VhostFilter vhosts_;
  const std::chrono::milliseconds settle_{options_.settle_ms};
  Client there_;
  Client& here_ = session_.client();

  // What the old broker last said.
  Json overview_, definitions_, exchanges_, clients_;
  Queues queues_;
  std::map<QueuePlace, uint64_t> consumers_, published_;

  std::set<std::string> moving_vhosts_, remarked_;
  std::set<QueuePlace> consumed_;  // They have had a consumer, so they are no wait queues.
  std::set<QueuePlace> shovelled_, missing_;
  Differences differences_;
  Balance balance_{settle_};
  std::vector<QueuePlace> to_shovel_;
  std::map<QueuePlace, MoveClock::time_point> shovelled_at_, due_at_;
  std::map<QueuePlace, std::string> link_errors_;
  bool is_copy_due_ = false;
  bool is_hindered_ = false;  // A difference keeps messages or clients there.
  Json shown_;
  /// When the old broker last had a client, and when it last had anything that must move.
  MoveClock::time_point used_at_ = MoveClock::now(), busy_at_ = used_at_;
  MoveClock::time_point unhindered_at_ = used_at_;
};

void move_from(Session& session, VhostFilter vhosts, const MoveOptions& options) {
  Target api;
  api.option = "--management";
  api.ca_file = session.target.ca_file;
  api.insecure = session.target.insecure;
  api.timeout_s = session.target.timeout_s;
  if (options.from.empty() && !options.remove_links)
    throw Failure{kExitUsage, "move_from needs the old broker, as in amqp://user:password@old"};
  const OldAddress old =
      options.from.empty() ? OldAddress() : read_old_uri(options.from, vhosts, api);
  if (options.remove_links) {
    remove_links(session.client(), vhosts);
    return session.say("the links of the move are removed");
  }
  if (!options.dry_run && has_token(session.target.password) &&
      is_by_token(session.client().get("/api/whoami"))) {
    throw Failure{kExitForbidden,
                  "nothing was changed, because the links of a move have all rights and would "
                  "outlive the token; log in as a local administrator, whom add_user can create "
                  "and auth_backends must allow"};
  }
  if (tarry::UriParts::split(options.management).scheme == "http") api.port = Target().port;
  if (!options.management.empty()) api.read_uri(options.management);
  Move(session, options, old, vhosts, api).run();
}

}  // namespace

void add_move_command(CLI::App& app, Session& session) {
  auto o = std::make_shared<MoveOptions>();
  CLI::App* command = add_command_across_vhosts(
      app, session, "Definitions", "move_from",
      "Moves in from a running RabbitMQ, LavinMQ or TarryMQ: copies its definitions, links its "
      "queues to those here, and shows what is left there until all has moved",
      [=, &session](const VhostFilter& vhosts) { move_from(session, vhosts, *o); });
  command->add_option("old", o->from,
                      "The old broker as this broker reaches it: amqp://user:password@host:port. "
                      "Add /vhost to move only that one. Omit the password to type it");
  command
      ->add_option("--management", o->management,
                   "Its HTTP API as tarrymqctl reaches it; by default port 15672 of that host, "
                   "or https and port 15671 for amqps, with the same login")
      ->check(not_empty());
  command
      ->add_option("--drain", o->drain,
                   "Shovel this queue at once, without waiting for the old broker's clients to "
                   "leave; repeat the option for several queues")
      ->allow_extra_args(false);
  command
      ->add_option("--wait-queue", o->wait,
                   "Let this queue's messages fall due on the old broker, although it does not "
                   "look like a wait queue; repeat the option for several queues")
      ->allow_extra_args(false);
  command->add_flag("--accept-differences", o->accept_differences,
                    "Go on although the settings of a queue here can lose messages");
  command
      ->add_option("--settle", o->settle_ms,
                   "How long the old broker must stay unused, such as 10m; by default 30s. It must "
                   "exceed the lag of its statistics and the pauses of clients that reconnect")
      ->transform(duration_in(1))
      ->transform(with_unit())
      ->check(CLI::Range(100, INT32_MAX));
  CLI::Option* dry_run = command->add_flag(
      "--dry-run", o->dry_run, "Show what would be copied and what is there, and change nothing");
  CLI::Option* keep =
      command->add_flag("--keep-links", o->keep_links, "Leave the links in place when it is done");
  command->add_flag("--remove-links", o->remove_links, "Only remove the links of an earlier run")
      ->excludes(dry_run, keep);
  add_example(*command,
              "  tarrymqctl move_from amqp://admin:secret@old --management http://old:15672");
}

}  // namespace ctl
