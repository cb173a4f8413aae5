// Lists the most urgent of the concerns.
#include <algorithm>
#include <set>

#include "http/api/common.h"
#include "http/json/filter_json.h"
#include "tarrymq/broker/management/permissions.h"
#include "tarrymq/broker/management/records.h"
#include "tarrymq/broker/management/retry_rules.h"
#include "tarrymq/monitor/concerns.h"
#include "tarrymq/runtime/fair_share.h"
#include "tarrymq/runtime/shell_word.h"

namespace tarry::http {
namespace {

constexpr size_t kConcernsMax = 100;

bool is_more_urgent(const Concern& one, const Concern& other) {
  const ConcernKind rank = std::min(one.kind, ConcernKind::dead_letters);
  const ConcernKind other_rank = std::min(other.kind, ConcernKind::dead_letters);
  return std::tie(other.needs_action, rank, other.size, one.vhost, one.queue, one.text) <
         std::tie(one.needs_action, other_rank, one.size, other.vhost, other.queue, other.text);
}

Json concern_json(const Concern& concern, TimeOfDay day) {
  return Json{{"kind", name_of(concern.kind)},
              {"level", concern.needs_action ? "action" : "notice"},
              {"vhost", text_or_null(concern.vhost)},
              {"queue", text_or_null(concern.queue)},
              {"text", concern.text},
              {"cause", concern.cause ? Json(concern.cause->cause) : Json()},
              {"cause_id", concern.cause ? text_or_null(concern.cause->id) : Json()},
              {"muted", concern.is_muted},
              {"since", concern.since_ms ? Json(day.from_broker_ms(concern.since_ms)) : Json()}};
}

/// Keeps all that is wrong with the node, and shares the rest of the list among the vhosts.
class UrgentConcerns {
 public:
  void add(Concern concern) {
    if (concern.shown == Shown::in_timeline) return;
    if (concern.kind == ConcernKind::hidden && !concern.queue.empty()) {
      hidden_.emplace(std::move(concern.vhost), std::move(concern.queue));
      return;
    }
    ++total_;
    (concern.vhost.empty() ? of_node_ : kept_).push_back(std::move(concern));
    if (kept_.size() >= 10 * kConcernsMax) cut(kConcernsMax);
  }

  Json answer(TimeOfDay day) {
    cut(kConcernsMax - std::min(kConcernsMax, of_node_.size()));
    kept_.insert(kept_.end(), of_node_.begin(), of_node_.end());
    std::ranges::sort(kept_, is_more_urgent);
    Json items = Json::array();
    for (const Concern& concern : kept_) items.push_back(concern_json(concern, day));
    return Json{
        {"items", std::move(items)}, {"more", total_ - kept_.size()}, {"hidden", hidden_.size()}};
  }

 private:
  /// The notices of many vhosts must not hide an outage, so actions can always have half the list.
  void cut(size_t count) {
    std::vector<Concern> actions;
    std::ranges::copy_if(kept_, std::back_inserter(actions), &Concern::needs_action);
    keep_fairly(actions, count / 2, &Concern::vhost, is_more_urgent);
    keep_fairly(kept_, count, &Concern::vhost, is_more_urgent);
    if (std::ranges::count_if(kept_, &Concern::needs_action) >= std::ssize(actions)) return;
    std::erase_if(kept_, [](const Concern& one) { return one.needs_action; });
    keep_fairly(kept_, count - actions.size(), &Concern::vhost, is_more_urgent);
    kept_.insert(kept_.end(), actions.begin(), actions.end());
  }

  std::vector<Concern> of_node_, kept_;
  std::set<std::pair<std::string, std::string>> hidden_;  // vhosts and queues
  size_t total_ = 0;
};

/// The metrics tell such a user of every queue that needs action, so the list must not look calm.
void find_hidden_queues(Context& context, const Request& request, const TakeConcern& take) {
  if (!request.caller.monitoring() || !context.broker.records) return;
  const Login login = login_of(request);
  std::set<std::pair<std::string, std::string>> queues;
  for (const RecordOperations::Alert& one : context.broker.records->alerts()) {
    const bool is_asked = request.scope_vhost.empty() || request.scope_vhost == one.vhost;
    if (is_asked && !one.queue.empty() &&
        !context.broker.permissions->may_read(login, one.vhost, one.queue))
      queues.emplace(one.vhost, one.queue);
  }
  if (queues.empty()) return;
  for (const auto& [vhost, queue] : queues)
    take({.kind = ConcernKind::hidden, .vhost = vhost, .queue = queue});
  take({.kind = ConcernKind::hidden,
        .needs_action = true,
        .text = counted(queues.size(), "queue that you may not read needs",
                        "queues that you may not read need") +
                " action. To see why, log in as a user who may.",
        .size = queues.size()});
}

void get_attention(Context& context, std::shared_ptr<Request> request, Responder responder) {
  with_attention(context, *request, responder,
                 [responder](const Json& answer) { responder.send(Response::json(answer)); });
}

}  // namespace

void with_attention(Context& context, const Request& request, const Responder& responder,
                    std::function<void(const Json&)> then) {
  const auto urgent = std::make_shared<UrgentConcerns>();
  const TakeConcern take = [urgent](Concern concern) { urgent->add(std::move(concern)); };
  find_node_concerns(context.monitor, request.caller, request.scope_vhost,
                     context.broker.node->status(), take);
  find_hidden_queues(context, request, take);
  const auto done = [&context, urgent, responder, then](const Result<void, PeerError>& found) {
    if (!found) return responder.send(error_response(found.error()));
    then(urgent->answer(context.broker.node->time_of_day()));
  };
  find_queue_concerns(context.monitor,
                      {login_of(request), request.scope_vhost, false, request.caller.monitoring()},
                      later_of(responder), take, done);
}

void add_attention_routes(Router& router, Context& context) {
  const Routes add{router, context, "Broker"};
  add(kGet, "/api/attention", in_vhost(get_attention, SeesAll::monitoring),
      "Lists what is wrong, the most urgent first")
      .on(Work::survey)
      .also("/api/attention/{vhost}");
}

}  // namespace tarry::http
