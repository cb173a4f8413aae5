// Moves what waits in another broker's (or this one's) wait queues into a queue with retries:
// `tarrymqctl migrate_waiting`.
#include <csignal>
#include <iostream>
#include <memory>
#include <optional>

#include "ctl/command.h"
#include "ctl/retry_settings.h"
#include "ctl/terminal.h"
#include "tarrymq/amqp/properties.h"
#include "tarrymq/links/blocking_client.h"
#include "tarrymq/runtime/clock.h"
#include "tarrymq/runtime/text.h"

namespace ctl {
namespace {

using tarry::FieldTable;
using tarry::FieldValue;

// In flight to the broker: few enough that one request stays small, many enough that its barrier is
// shared.
constexpr int kBatchMessages = 200;
constexpr size_t kBatchBytes = 4 << 20;
constexpr int64_t kUnknown = -1;

struct MigrateOptions {
  std::string into, from = "amqp://guest:guest@127.0.0.1:5672/%2F", counter_header, main_queue;
  std::vector<std::string> wait_queues;
  int64_t ttl_ms = kUnknown;
  int64_t counter_base = 0;
  uint64_t limit = 0;
  bool dry_run = false;
};

std::optional<int64_t> number_in(std::string_view text) {
  if (text.empty() || text.size() > 18 || text.find_first_not_of("0123456789") != text.npos)
    return std::nullopt;
  return std::stoll(std::string(text));
}

std::optional<int64_t> number_of(const FieldValue* value) {
  if (value == nullptr) return std::nullopt;
  if (value->text()) return number_in(*value->text());
  const auto* number = std::get_if<int64_t>(&value->value);  // It may be a timestamp.
  return number ? std::optional(*number) : std::nullopt;
}

std::string text_of(const FieldValue* value) {
  return value && value->text() ? *value->text() : "";
}

/// One entry of x-death.
struct Hop {
  std::string queue, reason, exchange, routing_key;
  int64_t count = 0, time_s = 0;
};

std::vector<Hop> hops_of(const FieldTable& headers) {
  std::vector<Hop> hops;
  const FieldValue* history = headers.find("x-death");
  if (history == nullptr || !history->array()) return hops;
  for (const FieldValue& value : *history->array()) {
    const FieldTable* entry = value.table();
    if (entry == nullptr) continue;
    const FieldValue* keys = entry->find("routing-keys");
    const bool has_key = keys && keys->array() && !keys->array()->empty();
    hops.push_back(
        {text_of(entry->find("queue")), text_of(entry->find("reason")),
         text_of(entry->find("exchange")), has_key ? text_of(&keys->array()->front()) : "",
         number_of(entry->find("count")).value_or(0), number_of(entry->find("time")).value_or(0)});
  }
  return hops;
}

/// The delay that a wait queue's name ends with, as `.1000ms`, `-30s`, `.5m` or plain `.5000`;
/// kUnknown if it has none.
int64_t delay_in_name(const std::string& name) {
  size_t end = name.size();
  while (end > 0 && std::isalpha(static_cast<unsigned char>(name[end - 1]))) --end;
  size_t begin = end;
  while (begin > 0 && std::isdigit(static_cast<unsigned char>(name[begin - 1]))) --begin;
  const auto ms = tarry::parse_duration_ms(name.substr(begin), {1, 0, 999'999'999'999});
  return ms ? static_cast<int64_t>(*ms) : kUnknown;
}

/// A connection to where the wait queues are. What it has not acknowledged goes back at its end.
class Source {
 public:
  explicit Source(const tarry::LinkUri& uri) : client_(uri, "tarrymqctl migrate_waiting") {
    std::signal(SIGPIPE, SIG_IGN);  // OpenSSL writes as to any file.
    client_.open();
    check(uri.shown);
  }
  ~Source() { client_.close(); }

  uint32_t count(const std::string& queue) {
    uint32_t messages = 0;
    client_.call(tarry::method::QueueDeclare{.queue = queue, .passive = true},
                 [&](const tarry::Method& ok) {
                   messages = std::get<tarry::method::QueueDeclareOk>(ok).message_count;
                 });
    check("queue '" + queue + "'");
    return messages;
  }
  /// Returns the next message of the queue, unacknowledged, or null if there is none.
  tarry::links::MessagePtr get(const std::string& queue) {
    auto message = client_.get(queue);
    check("queue '" + queue + "'");
    return message;
  }
  void acknowledge_up_to(uint64_t tag) {
    client_.send(tarry::method::BasicAck{tag, true});
    client_.call(tarry::method::BasicQos{});  // Its answer shows that the broker has read the ack.
    if (client_.failure().empty()) return;
    throw Failure{kExitUnreachable, "--from: " + client_.failure() +
                                        "; messages that were moved but not yet acknowledged at "
                                        "the source may now exist in both queues"};
  }

 private:
  void check(const std::string& what) const {
    if (client_.failure().empty()) return;
    const uint16_t code = client_.reply_code();
    throw Failure{code == 0                            ? kExitUnreachable
                  : code == 404                        ? kExitNotFound
                  : code == 403 && client_.has_ended() ? kExitForbidden
                                                       : kExitRefused,
                  "--from: " + what + ": " + client_.failure()};
  }

  tarry::links::BlockingClient client_;
};

tarry::LinkUri read_source_uri(const Session& session, const std::string& text) {
  auto uri = tarry::LinkUri::parse(text, tarry::kBrokerForm);
  if (!uri) throw Failure{kExitUsage, "--from: " + uri.error()};
  if (!uri->ignored.empty()) session.say("--from: ignoring the unknown parameters " + uri->ignored);
  if (uri->ca_file.empty()) uri->ca_file = session.target.ca_file;
  if (session.target.insecure) uri->verify = false;
  return *uri;
}

/// What is left of the delay: full, unless the broker noted when the message came into the wait
/// queue. That is so if it was dead-lettered into it: then its newest x-death tells (in whole
/// seconds: rounded so that nothing comes early).
int64_t left_of(int64_t ttl_ms, const std::string& wait_queue, const std::vector<Hop>& hops) {
  if (hops.empty() || hops.front().queue == wait_queue || hops.front().time_s == 0) return ttl_ms;
  const auto wall_ms = static_cast<int64_t>(tarry::SystemClock().system_now().floor_ms());
  const int64_t waited_ms = wall_ms - (hops.front().time_s * 1000 + 999);
  return std::clamp<int64_t>(ttl_ms - std::max<int64_t>(waited_ms, 0), 0, ttl_ms);
}

/// How many deliveries there were: by the library's own counter, or the rejections in the main
/// queue, or else the times it left a wait queue, and the delivery that brought it here now.
int64_t deliveries_of(const MigrateOptions& o, const FieldTable& headers,
                      const std::vector<Hop>& hops) {
  if (!o.counter_header.empty()) {
    if (auto counter = number_of(headers.find(o.counter_header)))
      return std::max<int64_t>(*counter - o.counter_base, 0);
  }
  int64_t rejected = 0, waited = 0;
  for (const Hop& hop : hops) {
    if (hop.queue == o.main_queue && hop.reason == "rejected") rejected += hop.count;
    const bool of_a_wait_queue =
        std::find(o.wait_queues.begin(), o.wait_queues.end(), hop.queue) != o.wait_queues.end();
    if (of_a_wait_queue && hop.reason == "expired") waited += hop.count;
  }
  return rejected > 0 ? rejected : waited + 1;
}

Json properties_of(const tarry::PropertiesView& p) {
  Json out = Json::object();
  const auto text = [&](const char* name, std::optional<std::string_view> value) {
    if (value) out[name] = *value;
  };
  text("content_type", p.content_type);
  text("content_encoding", p.content_encoding);
  text("correlation_id", p.correlation_id);
  text("reply_to", p.reply_to);
  text("message_id", p.message_id);
  text("type", p.type);
  text("user_id", p.user_id);
  text("app_id", p.app_id);
  if (p.flags & tarry::property_flag::delivery_mode) out["delivery_mode"] = p.delivery_mode;
  if (p.priority) out["priority"] = *p.priority;
  if (p.timestamp) out["timestamp"] = *p.timestamp;
  return out;  // its expiration was the delay, or of the wait queue: it has done its work
}

Json given_message(const MigrateOptions& o, const std::string& wait_queue, int64_t ttl_ms,
                   const tarry::links::Message& message) {
  const auto p = tarry::PropertiesView::parse(tarry::as_bytes(message.header));
  if (!p) {
    throw Failure{kExitRefused, "--from: a message in queue '" + wait_queue +
                                    "' has malformed properties: " + p.error()};
  }
  const FieldTable headers = tarry::links::headers_of(message);
  const std::vector<Hop> hops = hops_of(headers);
  if (const auto own_ms = number_in(p->expiration.value_or("")))
    ttl_ms = ttl_ms == kUnknown ? *own_ms : std::min(ttl_ms, *own_ms);
  if (ttl_ms == kUnknown) {
    throw Failure{kExitUsage,
                  "cannot tell the delay of wait queue '" + wait_queue +
                      "' from its name or from the expiration of a message; set it with --ttl"};
  }
  Json out{{"payload", tarry::base64_encode(message.body)},
           {"payload_encoding", "base64"},
           {"properties", properties_of(*p)},
           {"delay_ms", left_of(ttl_ms, wait_queue, hops)},
           {"delivery_count", deliveries_of(o, headers, hops)},
           {"exchange", message.exchange},
           {"routing_key", message.key}};
  // As it was when it first came into the main queue, if that is told.
  for (const Hop& hop : hops) {
    if (hop.queue != o.main_queue) continue;
    out["exchange"] = hop.exchange;
    out["routing_key"] = hop.routing_key;
  }
  if (!headers.empty()) out["headers_table"] = tarry::base64_encode(tarry::as_text(p->headers));
  return out;
}

/// Those that are there now; whoever still publishes into it is not waited for.
void migrate_one(Session& session, const std::string& vhost, const MigrateOptions& o,
                 Source& source, const std::string& wait_queue, uint64_t& moved) {
  const int64_t ttl_ms = o.ttl_ms != kUnknown ? o.ttl_ms : delay_in_name(wait_queue);
  const uint64_t there = source.count(wait_queue);
  uint64_t left = o.limit > 0 ? std::min(there, o.limit - moved) : there;
  if (o.dry_run) {
    std::cout << printable(wait_queue) << ": " << there << " waiting\n";
    return;
  }
  const std::string parking = path("queues", vhost, o.into) + "/delayed";
  ProgressBar bar(wait_queue);
  const uint64_t total = left;
  for (bool empty = false; left > 0 && !empty;) {
    Json messages = Json::array();
    uint64_t last_tag = 0;
    size_t bytes = 0;
    while (left > 0 && messages.size() < kBatchMessages && bytes < kBatchBytes) {
      const auto message = source.get(wait_queue);
      empty = !message;
      if (empty) break;
      last_tag = message->tag;
      bytes += message->body.size();
      messages.push_back(given_message(o, wait_queue, ttl_ms, *message));
      --left;
    }
    if (messages.empty()) break;
    // First they are here, durably; only then they go there.
    session.client().send("POST", parking, Json{{"messages", messages}});
    source.acknowledge_up_to(last_tag);
    moved += messages.size();
    bar.show(total - left, total);
  }
}

/// Counts on a connection of its own, because an open one would miss heartbeats during the
/// question.
std::string migration_plan(const std::string& vhost, const MigrateOptions& o,
                           const tarry::LinkUri& from) {
  uint64_t count = 0;
  Source source(from);
  try {
    for (const std::string& wait_queue : o.wait_queues) count += source.count(wait_queue);
  } catch (const Failure& failure) {
    // The migration moves the queues before the missing one, and then reports it.
    if (failure.code != kExitNotFound) throw;
  }
  if (o.limit > 0) count = std::min(count, o.limit);
  if (count == 0) return "";
  return "move " + counted(count, "message") + " from " +
         counted(o.wait_queues.size(), "wait queue") + " to queue '" + o.into + "' in vhost '" +
         vhost + "'";
}

void migrate(Session& session, const std::string& vhost, MigrateOptions o) {
  if (o.main_queue.empty()) o.main_queue = o.into;
  const tarry::LinkUri from = read_source_uri(session, o.from);
  const Json queue = session.client().get(path("queues", vhost, o.into));
  if (at_path(queue, "retry_enabled") != true) {
    throw Failure{kExitRefused,
                  "queue '" + o.into + "' has no retries; turn them on first with protect"};
  }
  if (!o.dry_run) session.confirm([&] { return migration_plan(vhost, o, from); });
  Source source(from);

  uint64_t moved = 0;
  for (const std::string& wait_queue : o.wait_queues) {
    if (o.limit > 0 && moved >= o.limit) break;
    migrate_one(session, vhost, o, source, wait_queue, moved);
  }
  if (!o.dry_run) print_object(Json{{"moved", moved}}, session.format());
}

}  // namespace

void add_migrate_commands(CommandTree& app, Session& session) {
  auto o = std::make_shared<MigrateOptions>();
  CLI::App* command = add_command_in_vhost(
      app, session, kRetryGroup, "migrate_waiting",
      "Moves messages from wait queues on any AMQP broker into the retries of a queue",
      [=, &session](const std::string& vhost) { migrate(session, vhost, *o); });
  if (!command) return;
  add_required(*command, "queue", o->into, "Target queue on this broker; it must have retries");
  command
      ->add_option("--wait-queue", o->wait_queues,
                   "Wait queue on the source broker; repeat the option for several queues")
      ->required();
  add_defaulted(*command, "--from", o->from,
                "Source broker, as for a shovel: amqp://user:password@host:port/vhost, or "
                "amqps:// for TLS");
  command
      ->add_option("--ttl", o->ttl_ms,
                   "Delay of the wait queues, in ms or such as 30s; by default it is read from the "
                   "queue name (retry.30s). The expiration of a message applies if it is shorter "
                   "or no delay is known")
      ->transform(duration_in(1));
  command->add_option("--main-queue", o->main_queue,
                      "Queue on the source broker that the messages return to; by default it has "
                      "the name of the target queue");
  command->add_option("--counter-header", o->counter_header,
                      "Header that holds the retry count; by default the count comes from x-death");
  command->add_option("--counter-base", o->counter_base,
                      "Value of that header before the first failed delivery (0 or 1)");
  command->add_option("--limit", o->limit, "Maximum number of messages to move; 0 means no limit");
  command->add_flag("--dry-run", o->dry_run, "Count the messages without moving them");
}

}  // namespace ctl
