// Finds the exchanges that have begun to drop their messages.
#include "tarrymq/broker/management/exchanges.h"
#include "tarrymq/monitor/concerns.h"
#include "tarrymq/monitor/monitor.h"
#include "tarrymq/monitor/samples.h"
#include "tarrymq/monitor/watch_book.h"

namespace tarry::monitor {

void find_exchange_concerns(Monitor& monitor, const Survey& survey, const TakeConcern& take) {
  const uint64_t now_ms = monitor.broker.node->now().floor_ms();
  for (const ExchangeInfo& one :
       monitor.broker.exchanges->list(scope_of(survey.login, survey.vhost))) {
    const uint64_t key = Week::key_of(exchange_thing(one.vhost, one.name));
    std::optional<QueueWatch> watch = monitor.watches.find(key);
    if (!watch && one.published_in == 0) continue;
    // A publisher learns of the messages that are returned, so those are not lost.
    const uint64_t unroutable = one.unroutable_dropped + one.unroutable_returned;
    if (!watch) watch.emplace();
    watch->observe_exchange(now_ms, one.published_in - std::min(one.published_in, unroutable),
                            one.unroutable_dropped);
    if (survey.learns) monitor.watches.put(key, *watch, one.durable);
    const ShareGauge& loss = watch->loss;
    if (!loss.is_raised) continue;
    const std::string name = one.name.empty() ? "amq.default" : one.name;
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
    apply_mute(monitor, kExchangeAlerts, name, concern);
    take(std::move(concern));
  }
}

}  // namespace tarry::monitor
