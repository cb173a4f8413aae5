// Lists the most urgent of the concerns.
#include <algorithm>

#include "http/api/common.h"
#include "http/failures/concerns.h"
#include "http/json/filter_json.h"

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
              {"since", concern.since_ms ? Json(day.from_broker_ms(concern.since_ms)) : Json()}};
}

class UrgentConcerns {
 public:
  void add(Concern concern) {
    ++total_;
    if (kept_.size() == kConcernsMax) {
      if (!is_more_urgent(concern, kept_.front())) return;
      std::ranges::pop_heap(kept_, is_more_urgent);
      kept_.pop_back();
    }
    kept_.push_back(std::move(concern));
    std::ranges::push_heap(kept_, is_more_urgent);
  }

  Json answer(TimeOfDay day) {
    std::ranges::sort_heap(kept_, is_more_urgent);
    Json items = Json::array();
    for (const Concern& concern : kept_) items.push_back(concern_json(concern, day));
    return Json{{"items", std::move(items)}, {"more", total_ - kept_.size()}};
  }

 private:
  std::vector<Concern> kept_;  // a heap with the least urgent one on top
  size_t total_ = 0;
};

void get_attention(Context& context, std::shared_ptr<Request> request, Responder responder) {
  with_attention(context, *request, responder,
                 [responder](const Json& answer) { responder.send(Response::json(answer)); });
}

}  // namespace

void with_attention(Context& context, const Request& request, const Responder& responder,
                    std::function<void(const Json&)> then) {
  const auto urgent = std::make_shared<UrgentConcerns>();
  const TakeConcern take = [urgent](Concern concern) { urgent->add(std::move(concern)); };
  find_node_concerns(context, request.caller, request.scope_vhost, context.broker.node->status(),
                     take);
  find_queue_concerns(context, login_of(request), request.scope_vhost, responder, take,
                      [&context, urgent, then = std::move(then)] {
                        then(urgent->answer(context.broker.node->time_of_day()));
                      });
}

void add_attention_routes(Router& router, Context& context) {
  const Routes add{router, context, "Broker"};
  add(kGet, "/api/attention", in_vhost(get_attention, SeesAll::monitoring),
      "Lists what is wrong, the most urgent first")
      .on(Work::survey)
      .also("/api/attention/{vhost}");
}

}  // namespace tarry::http
