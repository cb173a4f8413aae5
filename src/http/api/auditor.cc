#include "http/api/auditor.h"

#include <algorithm>

#include "http/api/common.h"
#include "http/api/proven_answer.h"
#include "tarrymq/broker/management/audit.h"

namespace tarry::http {
namespace {

/// One request must not fill the record.
constexpr size_t kEntriesPerRequestMax = 100;

}  // namespace

Json audit_field(const Json& object, const char* key) {
  return object.contains(key) ? object[key] : Json();
}

std::string audit_text(const Json& object, const char* key) {
  return text_from_json(audit_field(object, key)).value_or("");
}

/// One request on its way. It holds a successful answer back until the change is recorded.
class Auditor::Change final : public Responder::Sink, public std::enable_shared_from_this<Change> {
 public:
  Change(Auditor& auditor, const Route& route, std::shared_ptr<Request> request,
         Responder responder)
      : auditor_(auditor),
        route_(route),
        row_(route.audit),
        request_(std::move(request)),
        responder_(std::move(responder)) {
    // Large bodies hold messages or definitions, which do not belong in the record.
    if (!route.is_large) {
      if (auto body = body_object(*request_); body && !body->empty()) body_ = std::move(*body);
    }
  }

  void begin() {
    const auto run = [self = shared_from_this()] {
      self->intend();
      self->route_.handler(self->request_, Responder(self));
    };
    if (row_.shown_by.empty()) return run();
    auditor_.shown_.read(route_, *request_, [self = shared_from_this(), run](ShownValue old) {
      self->old_ = std::move(old.value);
      self->responder_.go_on_later(run);
    });
  }

  void deliver(Response response) override {
    // Such a request may have done a part of its work, so its intent stays. It also ends like this
    // when it is dropped at a stop.
    if (response.status == 500) return responder_.send(std::move(response));
    if (response.status >= 300 || request_->audit.is_dry_run) {
      if (const auto audit = audit_.lock()) audit->withdraw(intent_);
      return responder_.send(std::move(response));
    }
    response_ = std::move(response);
    auditor_.shown_.read(route_, *request_, [self = shared_from_this()](ShownValue now) {
      self->finish(std::move(now.value));
    });
  }
  void run_later(std::function<void()> work) override { responder_.go_on_later(std::move(work)); }
  bool abandoned() const override { return responder_.abandoned(); }

 private:
  void intend();
  AuditEvent describe(const std::optional<Json>& now) const;
  std::vector<AuditEvent> for_each_object(AuditEvent event) const;
  void finish(std::optional<Json> now);

  Auditor& auditor_;
  const Route& route_;
  const Audit& row_;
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
  if (row_.intent == Audit::Intent::none) return;
  // Only the routes that have a dry run may be believed, because others ignore the field.
  if (std::ranges::count(route_.body, "dry_run", &Field::name) > 0 &&
      (audit_field(body_, "dry_run") == true || request_->query_flag("dry_run")))
    return;
  AuditEvent event = describe(std::nullopt);
  const bool is_plain = event.kind == "retry_rule" || event.kind.ends_with("policy") ||
                        row_.intent == Audit::Intent::with_body;
  // That of a queue is the body already, without what the route hides of it.
  if (event.kind != "queue") event.new_value = is_plain ? body_ : Json();
  intent_ = auditor_.context_.broker.audit->intend(std::move(event));
}

AuditEvent Auditor::Change::describe(const std::optional<Json>& now) const {
  const Request& request = *request_;
  AuditEvent event{login_of(request), "", row_.kind, "", "", std::string(row_.text)};
  event.count = request.audit.count;
  event.old_value = old_.value_or(Json());
  event.new_value = now.value_or(request.audit.value.is_null() ? body_ : request.audit.value);

  for (size_t i = request.captures.size(); i-- > 0;)
    (i == route_.vhost_capture ? event.vhost : event.name) = request.capture(i);
  if (event.kind == "vhost") event.name = event.vhost;
  if (event.kind.empty()) event.kind = request.segments.at(1);

  const bool is_gone = request.method == Method::del && event.new_value.is_null();
  const bool is_new = old_ ? old_->is_null() : response_.status == 201;
  event.action = row_.action ? row_.action : is_gone ? "delete" : is_new ? "create" : "change";
  if (event.text.empty()) {
    event.text = "sent " + request.method_text + " " + route_.text;
  } else if (event.text.starts_with("the ")) {
    const bool is_part = row_.action != nullptr;
    event.text.insert(0, is_gone  ? (is_part ? "removed " : "deleted ")
                         : is_new ? (is_part ? "set " : "created ")
                                  : "changed ");
  }
  if (const size_t at = event.text.find("'{}'"); at != std::string::npos)
    event.text.replace(at + 1, 2, request.captures.back());
  if (row_.amend != nullptr) row_.amend(event, request, body_, now.has_value());
  return event;
}

/// A request about several queues or users has an entry in the history of each.
std::vector<AuditEvent> Auditor::Change::for_each_object(AuditEvent event) const {
  if (!request_->audit.objects) return {std::move(event)};
  auto& objects = *request_->audit.objects;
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
  AuditEvent event = describe(now);
  // Tools that apply their configuration again and again would fill the record.
  const bool is_same = old_ && now && event.old_value == event.new_value;
  auto events = is_same ? std::vector<AuditEvent>() : for_each_object(std::move(event));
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
  if (!context_.broker.audit || route.audit.kind == nullptr)
    return route.handler(std::move(request), std::move(responder));
  std::make_shared<Change>(*this, route, std::move(request), std::move(responder))->begin();
}

}  // namespace tarry::http
