#include <array>

#include "http/metrics/metrics.h"
#include "http/metrics/object_snapshot.h"
#include "tarrymq/broker/management/links.h"
#include "tarrymq/monitor/link_view.h"

namespace tarry::http {
namespace {

struct LinkSample {
  const LinkStatus& link;
  uint64_t time_of_day_ms;
};

constexpr MetricGroups kEachLink = metric_group::kLinks | metric_group::kPerObject;

constexpr auto kLinkMetrics = std::to_array<ObjectMetric<LinkSample>>({
    {kEachLink, "link_running", "1 if the link is running",
     [](const LinkSample& s) -> uint64_t { return s.link.state == LinkStatus::State::running; }},
    {kEachLink, "link_down", "1 if the link is neither running nor paused",
     [](const LinkSample& s) -> uint64_t { return is_down(s.link); }},
    {kEachLink, "link_paused", "1 if the link is paused",
     [](const LinkSample& s) -> uint64_t { return s.link.paused; }},
    {kEachLink, "link_holding", "1 if the link holds messages that its target does not take",
     [](const LinkSample& s) -> uint64_t { return is_holding(s.link); }},
    {kEachLink, "link_messages_pending", "Messages that the link has taken and not yet settled",
     [](const LinkSample& s) { return s.link.pending; }},
    {kEachLink, "link_forwarded_total", "Messages that the target has accepted",
     [](const LinkSample& s) { return s.link.forwarded; }},
    {kEachLink, "link_returned_total", "Attempts that the target returned, nacked or failed",
     [](const LinkSample& s) { return s.link.returned; }},
    {kEachLink, "link_refused_total", "Messages that the target will never accept",
     [](const LinkSample& s) { return s.link.refused; }},
    {kEachLink, "link_idle_seconds", "Time since the last message",
     [](const LinkSample& s) { return idle_ms(s.link, s.time_of_day_ms) / 1000; }},
});

uint64_t link_time_of_day_ms(Management& broker) {
  return broker.node->time_of_day().from_broker_ms(broker.node->now().floor_ms());
}

}  // namespace

void put_link_sums(MetricsText& out, Management& broker) {
  const std::vector<LinkStatus> links = broker.links->list({});
  const uint64_t now_ms = link_time_of_day_ms(broker);
  for (const ObjectMetric<LinkSample>& metric : kLinkMetrics) {
    const std::string name = std::string("tarrymq_") + metric.name;
    const bool is_time = name.ends_with("_seconds");  // A sum of times has no meaning.
    uint64_t all = 0;
    for (const LinkStatus& link : links) {
      const uint64_t value = metric.read({link, now_ms});
      all = is_time ? std::max(all, value) : all + value;
    }
    if (metric.is_counter()) {
      out.counter(name, metric.help, as_double(all));
    } else {
      out.gauge(name, metric.help, as_double(all));
    }
  }
}

void add_link_series(Management& broker, const MetricSelection& selection,
                     std::vector<MetricSeries>& out) {
  ObjectSnapshot<LinkSample> links(kLinkMetrics, selection);
  if (!links.wanted()) return;
  const uint64_t now_ms = link_time_of_day_ms(broker);
  for (const Scope& scope : selection.scopes()) {
    for (const LinkStatus& link : broker.links->list(scope)) {
      const std::string queue = queue_of(link);
      if (selection.queue_names && !selection.queue_names->contains(queue)) continue;
      const char* kind =
          is_federation(link) ? "federation" : (is_webhook(link) ? "webhook" : "shovel");
      links.add(metric_labels({{"vhost", link.vhost},
                               {"kind", kind},
                               {"link", link.name},
                               {"queue", queue},
                               {"id", link.id}}),
                {link, now_ms});
    }
  }
  links.append_series(selection.own_prefix(), out);
}

}  // namespace tarry::http
