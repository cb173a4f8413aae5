// Finds the exchanges that have begun to drop their messages.
#include "http/api/common.h"
#include "http/failures/alerts.h"
#include "http/failures/concerns.h"
#include "http/watch/watch_book.h"
#include "tarrymq/broker/management/exchanges.h"

namespace tarry::http {

void find_exchange_concerns(Context& context, const Survey& survey, const TakeConcern& take) {
  const uint64_t now_ms = context.broker.node->now().floor_ms();
  for (const ExchangeInfo& one :
       context.broker.exchanges->list(scope_of(survey.login, survey.vhost))) {
    const uint64_t key = Week::key_of(exchange_thing(one.vhost, one.name));
    std::optional<QueueWatch> watch = context.watches->find(key);
    if (!watch && one.published_in == 0) continue;
    // A publisher learns of the messages that are returned, so those are not lost.
    const uint64_t unroutable = one.unroutable_dropped + one.unroutable_returned;
    if (!watch) watch.emplace();
    watch->observe_exchange(now_ms, one.published_in - std::min(one.published_in, unroutable),
                            one.unroutable_dropped);
    if (survey.learns) context.watches->put(key, *watch, one.durable);
    const ShareGauge& loss = watch->loss;
    if (!loss.is_raised) continue;
    const std::string name = one.name.empty() ? std::string(kDefaultExchange) : one.name;
    // An exchange that has never routed a message may be one to which nobody wants to listen.
    Concern concern{.kind = ConcernKind::unroutable,
                    .needs_action = watch->acked_ms != 0,
                    .text = "Exchange '" + name + "' has dropped " + counted(loss.bad, "of", "of") +
                            " its last " + counted(loss.bad + loss.good, "message", "messages") +
                            ", because no queue matched. They are gone for good.",
                    .size = loss.bad,
                    .since_ms = loss.since_ms,
                    .until_ms = loss.last_ms,
                    .subject = name,
                    .vhost = one.vhost};
    apply_mute(context, kExchangeAlerts, name, concern);
    take(std::move(concern));
  }
}

}  // namespace tarry::http
