#include "http/api/auditor.h"

#include <algorithm>

#include "http/api/common.h"
#include "http/api/proven_answer.h"
#include "tarrymq/broker/management/audit.h"
#include "tarrymq/broker/management/retries.h"
#include "tarrymq/links/definition.h"

namespace tarry::http {
namespace {

/// Says how the requests of a route are recorded.
struct AuditRow {
  std::string_view path;  // after /api/, with * for a capture
  const char* kind;       // null: the broker records it, or it changes nothing worth an entry
  /// The words of the entry. If they begin with "the", a verb is put in front.
  std::string_view text = "";
  const char* action = nullptr;  // null: create, change or delete
  /// The GET that shows the value, with the same captures. Without one, the body is the new value.
  std::string_view shown_by = "";
  const char* part = "";  // a JSON pointer into its answer
  /// The fields that count, or those that do not if the first character is a minus.
  std::string_view fields = "";
};

constexpr std::string_view kVhostValues =
    "description tags default_queue_type protected_from_deletion tracing";
constexpr std::string_view kRuleFigures =
    "- vhost name queues skipped without_dead_letter_exchange with_unroutable_dead_letters "
    "asking_for_no_limit queue_names_asking_for_no_limit dead_lettering_to_themselves "
    "queue_names_dead_lettering_to_themselves with_own_dead_letter_exchange "
    "queue_names_with_own_dead_letter_exchange";

constexpr AuditRow kAuditRows[] = {
    {"queues/*/*", nullptr},
    {"queues/*/*/contents", nullptr},
    {"queues/*/*/get", nullptr},
    {"queues/*/*/stream", nullptr},
    {"queues/*/*/actions", nullptr},
    {"exchanges/*/*", nullptr},
    {"exchanges/*/*/publish", nullptr},
    {"bindings/*/e/*/q/*", nullptr},
    {"bindings/*/e/*/e/*", nullptr},
    {"bindings/*/e/*/q/*/*", nullptr},
    {"bindings/*/e/*/e/*/*", nullptr},
    {"auth/hash_password", nullptr},
    {"feature-flags/*/enable", nullptr},
    {"rebalance/queues", nullptr},
    {"vhosts/*/start/*", nullptr},
    {"queues/*/*/retry", "queue", "the retry override", "change", "queues/*/*/retry", "/override"},
    {"queues/*/*/flow", "queue", "the flow override", "change", "queues/*/*/flow", "/override"},
    {"queues/*/*/pause", "queue", "paused the queue", "pause", "queues/*/*/flow", "/pause"},
    {"queues/*/*/resume", "queue", "resumed the queue", "resume", "queues/*/*/flow", "/pause"},
    {"queues/*/*/breaker", "queue", "closed the breakers", "close_breakers"},
    {"queues/*/*/groups/*", "queue", "the exception", "change", "queues/*/*/groups/*",
     "/exception"},
    {"queues/*/*/groups/*/contents", "queue", "purged #", "purge"},
    {"queues/*/*/delayed", "queue", "imported # to wait for a retry", "import"},
    {"queues/*/*/delayed/*", "queue"},
    {"messages/*/*", "queue"},
    {"queues/*/*/redrive", "queue", "started a redrive of #", "redrive"},
    {"queues/*/*/replay", "queue", "started a replay of #", "replay"},
    {"queues/*/*/readers/*", "queue", "the place", "change"},
    {"queues/*/*/feeds/*", "queue", "the place", "change"},
    {"queues/*/*/trim", "queue", "trimmed #", "trim"},
    {"redrives/*", "queue", "cancelled a redrive", "cancel_redrive", "redrives/*", "",
     "id vhost queue target state matched moved"},
    {"policies/*/*", "policy", "the policy", nullptr, "policies/*/*", "", "- vhost name"},
    {"operator-policies/*/*", "operator_policy", "the operator policy", nullptr,
     "operator-policies/*/*", "", "- vhost name"},
    {"retry-rules/*/*", "retry_rule", "the retry rule", nullptr, "retry-rules/*/*", "",
     kRuleFigures},
    {"users/*", "user", "the user", nullptr, "users/*", "", "tags password_hash"},
    {"users/bulk-delete", "user", "deleted the user", "delete"},
    {"user-limits/*/*", "user", "the limits", "change", "user-limits/*", "/0/value"},
    {"permissions/*/*", "permission", "the permissions", nullptr, "permissions/*/*", "",
     "configure write read"},
    {"topic-permissions/*/*", "permission", "the topic permissions", "change",
     "topic-permissions/*/*"},
    {"topic-permissions/*/*/*", "permission", "the topic permissions", "change",
     "topic-permissions/*/*"},
    {"vhosts/*", "vhost", "the vhost", nullptr, "vhosts/*", "", kVhostValues},
    {"vhosts/*/deletion/protection", "vhost", "the protection from deletion", "change", "vhosts/*",
     "/protected_from_deletion"},
    {"vhost-limits/*/*", "vhost", "the limits", "change", "vhost-limits/*", "/0/value"},
    {"parameters/*/*/*", "parameter", "the ", nullptr, "parameters/*/*/*", "/value"},
    {"shovels/vhost/*/*", "link", "the shovel", nullptr, "shovels/vhost/*/*", "/value"},
    {"shovels/vhost/*/*/restart", "link", "restarted the shovel", "restart"},
    {"shovels/*/*/pause", "link", "paused the shovel", "pause"},
    {"shovels/*/*/resume", "link", "resumed the shovel", "resume"},
    {"links/resume", "link", "resumed the links of a copy", "resume"},
    {"links/*/resume", "link", "resumed the links of a copy", "resume"},
    {"federation-links/vhost/*/*/*/restart", "link", "restarted a link of the upstream", "restart"},
    {"global-parameters/*", "parameter", "the parameter", nullptr, "global-parameters/*"},
    {"definitions", "definitions", "imported definitions", "import"},
    {"definitions/*", "definitions", "imported definitions", "import"},
    {"definitions/upload", "definitions", "imported definitions", "import"},
    {"definitions/*/upload", "definitions", "imported definitions", "import"},
    {"connections/*", "connection", "closed the connection", "close", "connections/*", "",
     "user vhost user_provided_name"},
    {"connections/username/*", "user", "closed the user's connections", "close"},
    {"cluster-name", "node", "the broker's name", "change", "cluster-name", "/name"},
    {"auth/attempts/*", "node", "reset the counts of logins", "reset"},
    {"auth/attempts/*/source", "node", "reset the counts of logins", "reset"},
    {"backup", "node", "started a backup", "backup"},
    {"drain", "node", "started a drain", "drain"},
    {"cluster/hand-over", "cluster", "handed the lead over", "hand_over"},
    {"cluster/nodes/*", "cluster", "removed the node", "delete"},
    {"cluster/finish-upgrade", "cluster", "finished the upgrade", "finish_upgrade"},
    {"cluster/recover", "cluster", "recovered the cluster", "recover"},
};
/// The actions on failed messages, by the last segment of their path.
constexpr AuditRow kMessageActions[] = {{"retry", "", "retried #", "retry"},
                                        {"redeliver", "", "retried #", "retry"},
                                        {"postpone", "", "postponed #", "postpone"},
                                        {"dead-letter", "", "dead-lettered #", "dead_letter"},
                                        {"drop", "", "dropped #", "drop"}};
/// One request must not fill the record.
constexpr size_t kEntriesPerRequestMax = 100;

const AuditRow* audit_row(std::span<const AuditRow> rows, std::string_view path) {
  const auto found = std::ranges::find(rows, path, &AuditRow::path);
  return found == rows.end() ? nullptr : &*found;
}

std::string audit_path(const Route& route) {
  std::string path;
  for (size_t i = 1; i < route.pattern.size(); ++i)
    path += (i > 1 ? "/" : "") + (route.pattern[i] == "{}" ? "*" : route.pattern[i]);
  // queues/*/*/group?key has the row of queues/*/*/groups/*, and so on.
  if (!route.query_capture.empty())
    path.insert(std::string_view("queues/*/*/").size() + route.pattern.at(4).size(), "s/*");
  return path;
}

/// Returns the value in a GET's answer, null if there is no such object, or nothing if the answer
/// does not tell.
std::optional<Json> audited_value(const AuditRow& row, const Response& shown) {
  if (shown.status == 404) return Json();
  if (shown.status != 200 || shown.rest) return std::nullopt;
  const Json whole = Json::parse(shown.body, nullptr, false);
  const Json::json_pointer part(row.part);
  if (whole.is_discarded() || !whole.contains(part) || whole[part].empty()) return Json();
  if (row.fields.empty()) return whole[part];
  Json value = Json::object();
  for (const auto& item : whole[part].items()) {
    const bool is_listed =
        (' ' + std::string(row.fields) + ' ').find(' ' + item.key() + ' ') != std::string::npos;
    if (is_listed != row.fields.starts_with('-')) value[item.key()] = item.value();
  }
  return value;
}

Json audit_field(const Json& object, const char* key) {
  return object.contains(key) ? object[key] : Json();
}

class CallingSink final : public Responder::Sink {
 public:
  explicit CallingSink(std::function<void(Response)> then) : then_(std::move(then)) {}
  void deliver(Response response) override { then_(std::move(response)); }
  void run_later(std::function<void()> work) override { work(); }

 private:
  const std::function<void(Response)> then_;
};

}  // namespace

/// One request on its way. It holds a successful answer back until the change is recorded.
class Auditor::Change final : public Responder::Sink, public std::enable_shared_from_this<Change> {
 public:
  Change(Auditor& auditor, const Route& route, const AuditRow* row,
         std::shared_ptr<Request> request, Responder responder)
      : auditor_(auditor),
        route_(route),
        row_(row ? *row : AuditRow{"", ""}),
        request_(std::move(request)),
        responder_(std::move(responder)) {
    // Large bodies hold messages or definitions, which do not belong in the record.
    if (route.body == Body::small) {
      if (auto body = body_object(*request_); body && !body->empty()) body_ = std::move(*body);
    }
  }

  void begin() {
    const auto run = [self = shared_from_this()] {
      self->intend();
      self->route_.handler(self->request_, Responder(self));
    };
    if (row_.shown_by.empty()) return run();
    read([self = shared_from_this(), run](std::optional<Json> value) {
      self->old_ = std::move(value);
      self->responder_.go_on_later(run);
    });
  }

  void deliver(Response response) override {
    // Such a request may have done a part of its work, so its intent stays. It also ends like this
    // when it is dropped at a stop.
    if (response.status == 500) return responder_.send(std::move(response));
    if (response.status >= 300 || is_dry_run(response)) {
      if (const auto audit = audit_.lock()) audit->withdraw(intent_);
      return responder_.send(std::move(response));
    }
    response_ = std::move(response);
    if (row_.shown_by.empty()) return finish(std::nullopt);
    read(
        [self = shared_from_this()](std::optional<Json> value) { self->finish(std::move(value)); });
  }
  void run_later(std::function<void()> work) override { responder_.go_on_later(std::move(work)); }
  bool abandoned() const override { return responder_.abandoned(); }

 private:
  /// Only the routes that have a dry run may be believed, because others ignore the field.
  bool is_dry_run(const Response& response) const {
    if (row_.path == "retry-rules/*/*" || starts_redrive()) return response.status == 200;
    return (row_.path.empty() || row_.path == "messages/*/*") &&
           flag_from_json(audit_field(body_, "dry_run")).value_or(false);
  }
  bool starts_redrive() const {
    return row_.path == "queues/*/*/redrive" || row_.path == "queues/*/*/replay";
  }
  void intend();
  void read(std::function<void(std::optional<Json>)> then);
  AuditEvent describe(const std::optional<Json>& now, const Json& answer) const;
  void describe_parameter(AuditEvent& event) const;
  std::vector<AuditEvent> for_each_object(AuditEvent event, const Json& answer) const;
  void finish(std::optional<Json> now);

  Auditor& auditor_;
  const Route& route_;
  const AuditRow row_;
  const std::shared_ptr<Request> request_;
  const Responder responder_;
  Json body_;
  std::optional<Json> old_;
  Response response_;
  uint64_t intent_ = 0;
  // At a stop, a refusal may come when the auditor is gone.
  const std::weak_ptr<AuditOperations> audit_ = auditor_.context_.broker.audit;
};

void Auditor::Change::intend() {
  // A backup is answered at once, and would contain its own intent.
  if (row_.path == "backup") return;
  const bool is_across_queues = row_.path == "messages/*/*";
  const bool has_dry_run = is_across_queues || starts_redrive() ||
                           (row_.path == "retry-rules/*/*" && request_->method == Method::put);
  if (has_dry_run && (audit_field(body_, "dry_run") == true || request_->query_flag("dry_run")))
    return;
  AuditEvent event = describe(std::nullopt, Json());
  if (is_across_queues)
    event.name = text_from_json(audit_field(audit_field(body_, "filter"), "queue")).value_or("");
  // Nothing has checked the body yet, so it could have a secret under any name.
  const bool is_plain = event.kind == "queue" || event.kind == "retry_rule" ||
                        event.kind.ends_with("policy") || row_.path == "users/bulk-delete";
  event.new_value = is_plain ? body_ : Json();
  intent_ = auditor_.context_.broker.audit->intend(std::move(event));
}

void Auditor::Change::read(std::function<void(std::optional<Json>)> then) {
  auto get = std::make_shared<Request>();
  get->caller = request_->caller;
  get->segments = {"api"};
  size_t captures = 0;
  for (std::string_view rest = row_.shown_by; !rest.empty();) {
    const std::string_view segment = rest.substr(0, rest.find('/'));
    get->segments.emplace_back(segment == "*" ? request_->capture(captures++) : segment);
    rest.remove_prefix(std::min(segment.size() + 1, rest.size()));
  }
  auto match = auditor_.router_.match(Method::get, get->segments);
  if (match.route == nullptr) return then(std::nullopt);
  get->captures = std::move(match.captures);
  const Responder to = auditor_.reader_.adopt(Responder(std::make_shared<CallingSink>(
      [row = row_, then](const Response& shown) { then(audited_value(row, shown)); })));
  to.go_on_later([route = match.route, get, to] { route->handler(get, to); });
}

AuditEvent Auditor::Change::describe(const std::optional<Json>& now, const Json& answer) const {
  const Request& request = *request_;
  const bool acts_on_messages = !row_.path.empty() && row_.text.empty();
  const AuditRow* words =
      acts_on_messages ? audit_row(kMessageActions, request.segments.back()) : nullptr;
  if (words == nullptr) words = &row_;
  AuditEvent event{login_of(request), "", row_.kind, "", "", std::string(words->text)};
  event.old_value = old_.value_or(Json());
  event.new_value = now.value_or(request.summary.is_null() ? body_ : request.summary);

  for (size_t i = request.captures.size(); i-- > 0;)
    (i == route_.vhost_capture ? event.vhost : event.name) = request.capture(i);
  if (event.kind == "vhost") event.name = event.vhost;
  if (event.kind.empty()) event.kind = request.segments.at(1);

  const bool is_gone = request.method == Method::del && event.new_value.is_null();
  const bool is_new = old_ ? old_->is_null() : response_.status == 201;
  event.action = words->action ? words->action : is_gone ? "delete" : is_new ? "create" : "change";
  if (event.text.empty()) {
    event.text = "sent " + request.method_text + " " + route_.text;
  } else if (event.text.starts_with("the ")) {
    const bool is_part = words->action != nullptr;
    event.text.insert(0, is_gone  ? (is_part ? "removed " : "deleted ")
                         : is_new ? (is_part ? "set " : "created ")
                                  : "changed ");
  }
  for (const char* key : {"message_count", "affected", "parked"}) {
    if (const Json count = audit_field(answer, key); count.is_number_unsigned())
      event.count = count.get<uint64_t>();
  }

  const auto text_at = [](const Json& object, const char* key) {
    return text_from_json(audit_field(object, key)).value_or("");
  };
  if (row_.path.starts_with("queues/*/*/groups/")) {
    event.text += " of the group '" + request.capture(2) + "'";
  } else if (row_.text == "the place") {
    event.text += (row_.path.ends_with("feeds/*") ? " of the fed queue '" : " of the reader '") +
                  request.capture(2) + "'";
  } else if (starts_redrive()) {
    const auto id = static_cast<uint64_t>(integer_from_json(audit_field(answer, "id")).value_or(0));
    const auto redrive = auditor_.context_.broker.retries->redrive(id);
    event.count =
        redrive ? std::min(redrive->matched, redrive->request.limit.value_or(UINT64_MAX)) : 0;
    event.new_value["id"] = id;
  } else if (row_.path == "redrives/*") {
    event.vhost = text_at(event.old_value, "vhost");
    event.name = text_at(event.old_value, "queue");
  } else if (row_.path == "parameters/*/*/*") {
    describe_parameter(event);
  } else if (row_.path.starts_with("federation-links/")) {
    event.name = text_at(request.summary, "upstream");
  } else if (row_.path == "connections/*") {
    event.vhost = text_at(event.old_value, "vhost");
    event.new_value = nullptr;  // The connection may still be saying goodbye.
  } else if (row_.path == "users/*" && now && now->is_object()) {
    if (!is_new && audit_field(event.old_value, "password_hash") != (*now)["password_hash"])
      event.text += " and the password";
    if (body_.contains("permissions")) event.new_value["permissions"] = body_["permissions"];
  }
  return event;
}

void Auditor::Change::describe_parameter(AuditEvent& event) const {
  const std::string& component = request_->capture(0);
  const Json given = audit_field(body_, "value");
  if (!request_->summary.is_null()) {  // The shovel has become a redrive.
    event = {event.by,
             "redrive",
             "queue",
             event.vhost,
             text_from_json(audit_field(given, "src-queue")).value_or(""),
             "started to move the messages to another queue"};
    event.new_value = request_->summary;
    return;
  }
  // A shovel that ends by itself may be gone already.
  if (request_->method == Method::put) event.new_value = given;
  event.name = request_->capture(2);
  if (defines_link(component)) event.kind = "link";
  event.text += component == kShovel                 ? "shovel"
                : component == "federation-upstream" ? "upstream"
                                                     : "parameter";
}

/// A request about several queues or users has an entry in the history of each.
std::vector<AuditEvent> Auditor::Change::for_each_object(AuditEvent event,
                                                         const Json& answer) const {
  std::vector<std::pair<std::string, std::optional<uint64_t>>> objects;
  if (row_.path == "messages/*/*") {
    const Json queues = audit_field(answer, "queues");
    for (const auto& item : queues.items())
      objects.emplace_back(item.key(), item.value().get<uint64_t>());
  } else if (row_.path == "users/bulk-delete") {
    for (const Json& name : body_["users"])
      objects.emplace_back(name.get<std::string>(), std::nullopt);
    event.new_value = nullptr;
  } else {
    return {std::move(event)};
  }
  std::ranges::stable_sort(objects, std::greater(), [](const auto& one) { return one.second; });
  std::vector<AuditEvent> events;
  for (const auto& [name, count] : objects) {
    if (events.size() <= kEntriesPerRequestMax) {
      events.push_back(event);
      events.back().name = name;
      events.back().count = count;
    } else if (count) {
      *events.back().count += *count;
    }
  }
  if (objects.size() > events.size()) {
    events.back().text +=
        " (this entry also stands for " + std::to_string(objects.size() - events.size()) + " more)";
  }
  return events;
}

void Auditor::Change::finish(std::optional<Json> now) {
  const Json answer = Json::parse(response_.body, nullptr, false);
  AuditEvent event = describe(now, answer);
  // Tools that apply their configuration again and again would fill the record.
  const bool is_same = old_ && now && event.old_value == event.new_value;
  auto events = is_same ? std::vector<AuditEvent>() : for_each_object(std::move(event), answer);
  const auto send = [self = shared_from_this()] {
    self->responder_.send(std::move(self->response_));
  };
  const bool waits = !is_about_the_process(*request_);
  auditor_.context_.broker.audit->record(intent_, std::move(events), [=] {
    if (waits) send();
  });
  if (!waits) send();
}

void Auditor::serve(const Route& route, std::shared_ptr<Request> request, Responder responder) {
  const bool may_change = request->method != Method::get && context_.broker.audit;
  const AuditRow* row = may_change ? audit_row(kAuditRows, audit_path(route)) : nullptr;
  if (!may_change || (row != nullptr && row->kind == nullptr))
    return route.handler(std::move(request), std::move(responder));
  std::make_shared<Change>(*this, route, row, std::move(request), std::move(responder))->begin();
}

}  // namespace tarry::http
