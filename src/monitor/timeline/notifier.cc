#include "tarrymq/monitor/notifier.h"

#include "monitor/timeline/chat_text.h"
#include "tarrymq/amqp/properties.h"
#include "tarrymq/broker/management/exchanges.h"
#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/log.h"

namespace tarry::monitor {
namespace {

constexpr uint64_t kNewsAgeMsMax = 86'400'000;
constexpr size_t kCarriersMax = 1000;

std::string chat_line(const Incident& one, const std::string& broker) {
  const auto clock = [](uint64_t ms) {
    return instant_text(static_cast<int64_t>(ms)).substr(11, 5);
  };
  std::string line = one.is_open ? "Since " + clock(one.began_ms) + " UTC"
                                 : (one.was_muted ? "Muted after " : "Over after ") +
                                       rough_duration_text(one.ended_ms - one.began_ms) + ", at " +
                                       clock(one.ended_ms) + " UTC";
  line += ", " + (one.queue.empty() ? broker : one.queue);
  if (!one.vhost.empty() && one.vhost != "/") line += " in " + one.vhost;
  return without_markup(line + ": " + one.story());
}

PublishMessage notification_of(const Incident& one, const std::string& broker) {
  const std::string event = one.is_open ? "began" : "ended";
  PublishMessage message;
  message.routing_key = std::string("tarry.") + one.level() + "." + event + "." + one.kind;
  message.body = json_text({{"text", chat_line(one, broker)},
                            {"event", event},
                            {"cluster", broker},
                            {"incident", one.shown()}});
  PropertiesBuilder properties;
  properties.content_type = "application/json";
  properties.delivery_mode = 2;
  properties.type = "tarry.incident";
  properties.message_id =
      fmt::format("tarry-incident-{}-{}-{}-{}", one.id, one.began_ms, one.level(), event);
  message.header = properties.build(message.body.size());
  return message;
}

}  // namespace

Notifier::Notifier(Monitor& monitor, Later later, std::function<void()> told)
    : monitor_(monitor),
      book_(monitor.incidents),
      vhost_(monitor.settings.incident_vhost),
      exchange_(monitor.settings.incident_exchange),
      later_(std::move(later)),
      told_(std::move(told)) {}

void Notifier::publish_news() {
  if (is_publishing_) return;
  if (exchange_.empty()) {  // Whoever sets it later should hear only of what is still open.
    for (auto one = book_.next_untold(0); one; one = book_.next_untold(one->id)) {
      if (!one->is_open) book_.set_told(one->id, Told::ended, false);
    }
    return;
  }
  const auto exchange = monitor_.broker.exchanges->find(vhost_, exchange_);
  if (exchange && exchange->bindings > 0) return publish_after(0);
  report("exchange '" + exchange_ + "' in vhost '" + vhost_ + "' (incident_exchange) " +
         (exchange ? "has no bindings" : "does not exist"));
}

void Notifier::publish_after(uint64_t id) {
  const OverviewInfo node = monitor_.broker.node->status();
  const uint64_t time_ms = monitor_.broker.node->time_of_day().from_broker_ms(node.now_ms);
  const auto is_withheld = [time_ms](const Incident& one) {
    const bool is_secret = one.audience == Audience::administrator && one.vhost.empty();
    const bool is_stale = !one.is_open && one.ended_ms + kNewsAgeMsMax < time_ms;
    return is_secret || is_stale || one.kind == name_of(ConcernKind::notifications);
  };
  auto next = book_.next_untold(id);
  for (; next && is_withheld(*next); next = book_.next_untold(next->id))
    book_.set_told(next->id, next->news(), false);
  if (!next) {
    if (id != 0) told_();
    return report("");
  }
  PublishMessage message = notification_of(*next, cluster_name(monitor_, node));
  message.vhost = vhost_;
  message.exchange = exchange_;
  // News about a queue that carries notifications, or about its webhook, would add to the trouble.
  message.accepts_targets = [carriers = carriers_,
                             about = next->vhost == vhost_ ? next->queue + next->link_queue : ""](
                                const std::vector<std::string>& queues) {
    if (carriers->size() > kCarriersMax) carriers->clear();
    carriers->insert(queues.begin(), queues.end());
    return !carriers->contains(about);
  };
  const auto published = [this, sent = next->id,
                          news = next->news()](const Result<bool, PeerError>& taken) {
    is_publishing_ = false;
    if (!taken) return report(taken.error().text);
    book_.set_told(sent, news, *taken);
    publish_after(sent);
  };
  is_publishing_ = true;
  monitor_.broker.exchanges->publish(
      {.user = "", .unrestricted = true}, std::move(message),
      [later = later_, published](const Result<bool, PeerError>& taken) {
        later([published, taken] { published(taken); });
      });
}

void Notifier::report(const std::string& problem) {
  const std::lock_guard lock(monitor_.notification_mutex);
  if (std::exchange(monitor_.notification_problem, problem).empty() && !problem.empty())
    log_for("broker")->warn("incidents cannot be published, and will be later: {}", problem);
}

}  // namespace tarry::monitor
