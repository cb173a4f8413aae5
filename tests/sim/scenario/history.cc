#include "sim/scenario/history.h"

#include <algorithm>
#include <sstream>

namespace tarry::scenario {
namespace {

void show(std::ostream& out, const std::string& name, int value, int hidden = 0) {
  if (value != hidden) out << ' ' << name << '=' << value;
}

void show(std::ostream& out, const Request& request) {
  out << "  " << describe(request.step);
  show(out, "consumer", request.consumer);
  for (const Publish& publish : request.publishes) out << " m" << publish.message.id;
  for (const Settlement& settlement : request.settlements) show(out, "tag", settlement.tag);
  out << " -> " << request.answer.value_or("no answer") << describe(request.listed) << '\n';
  for (const Received& received : request.got) out << "    " << describe(received) << '\n';
}

}  // namespace

Request& Round::add(const Step& step) {
  Request& request = requests.emplace_back();
  request.step = step;
  for (size_t i = 0; i < requests.size(); ++i) {
    if (requests[i].answer) request.after |= uint64_t{1} << i;
  }
  return request;
}

std::string ok(uint64_t count) { return std::string("ok ").append(std::to_string(count)); }
std::string ok(uint64_t first, uint64_t second) { return ok(first) + " " + std::to_string(second); }

std::string describe(const Received& received) {
  const Message& message = received.message;
  std::ostringstream out;
  out << 'm' << message.id << " via " << message.route
      << (received.redelivered ? " redelivered" : "");
  if (message.key != 0) out << " key=" << kKeyNames.at(message.key);
  show(out, "tag", received.tag);
  show(out, "x-delivery-count", message.delivery_count);
  show(out, "x-last-error", message.error);
  show(out, "x-delay", message.delay);
  show(out, "expiration", message.ttl, kUnset);
  show(out, "remaining", received.remaining, kUnset);
  for (const Death& death : message.deaths) {
    out << " [" << queue_name(death.queue) << ' ' << kReasonNames.at(death.reason) << ' '
        << death.route;
    show(out, "count", death.count, 1);
    show(out, "original-expiration", death.original_ttl, kUnset);
    out << ']';
  }
  return out.str();
}

std::string describe(const std::vector<Waiting>& listed) {
  std::ostringstream out;
  for (const Waiting& waiting : listed) {
    out << " m" << waiting.id;
    show(out, "until", waiting.until);
    show(out, "count", waiting.counter);
    show(out, "error", waiting.error);
  }
  return out.str();
}

std::string describe(const Gauges& gauges, const Counters& counters) {
  if (!gauges.exists) return "missing";
  std::ostringstream out;
  out << "ready=" << gauges.ready;
  show(out, "unacked", gauges.unacked);
  show(out, "delayed", gauges.delayed);
  show(out, "next_due", gauges.next_due);
  show(out, "dead_lettering", gauges.dead_lettering);
  show(out, "consumers", gauges.consumers);
  show(out, "redriving", gauges.redriving);
  show(out, "retries", gauges.retries);
  show(out, "companion", gauges.companion, gauges.retries);
  show(out, "rule", gauges.rule, kUnset);
  show(out, "groups", gauges.flow.groups);
  show(out, "halted", gauges.flow.halted);
  show(out, "group_breakers", gauges.flow.group_breakers);
  show(out, "breaker", gauges.flow.breaker);
  show(out, "paused", gauges.flow.paused);
  show(out, "suspects", gauges.flow.suspects);
  show(out, "unsorted", gauges.flow.unsorted);
  show(out, "resting", gauges.flow.resting);
  show(out, "+free", counters.free_returns);
  show(out, "+scheduled", counters.scheduled);
  show(out, "+redelivered", counters.redelivered);
  show(out, "+postponed", counters.postponed);
  for (int reason = 0; reason < kReasons; ++reason) {
    show(out, std::string("+dead_lettered.") + kReasonNames[reason],
         counters.dead_lettered[reason]);
    show(out, std::string("+dropped.") + kReasonNames[reason], counters.dropped[reason]);
  }
  return out.str();
}

std::string describe(const History& history, size_t rounds) {
  std::ostringstream out;
  std::array<Gauges, kQueues + 1> shown;
  shown[kHolding].exists = 1;
  for (size_t i = 0; i < std::min(rounds, history.rounds.size()); ++i) {
    const Round& round = history.rounds[i];
    out << "at " << round.now << (round.starts_broker ? " ms the broker starts\n" : " ms\n");
    for (const Request& request : round.requests) show(out, request);
    for (int id : round.returned) out << "    m" << id << " is returned\n";
    for (const auto& [consumer, deliveries] : round.deliveries) {
      for (const Received& received : deliveries)
        out << "    consumer " << consumer << " gets " << describe(received) << '\n';
    }
    const bool came_to_rest = round.gauges[kHolding].exists != 0;
    if (round.ending) out << "  " << describe(*round.ending) << '\n';
    for (int queue = 0; queue <= kQueues && came_to_rest; ++queue) {
      if (round.gauges[queue] == shown[queue] && round.counters[queue] == Counters{}) continue;
      shown[queue] = round.gauges[queue];
      out << "    " << queue_name(queue) << ": " << describe(shown[queue], round.counters[queue])
          << '\n';
    }
  }
  return out.str();
}

}  // namespace tarry::scenario
