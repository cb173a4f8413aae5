#include "http/failures/risk_words.h"

#include "http/api/common.h"
#include "tarrymq/broker/management/audit.h"
#include "tarrymq/runtime/duration.h"

namespace tarry::http {
namespace {

std::string fate_words(const MessageFate& fate, uint64_t without_room) {
  if (fate.kind == MessageFate::lost) return "is lost for good";
  if (fate.kind == MessageFate::dead_letter) return "is dead-lettered to the " + fate.target;
  if (without_room == 0) return "goes to the trash, from which it can be restored for a time";
  return "goes to the trash, which has no room for about " +
         counted(without_room, "message", "messages");
}

std::string departure_sentence(const Departure& one, bool names_vhost) {
  using enum Departure::Cause;
  const std::string queue = (one.cause == retention ? "The stream '" : "The queue '") + one.queue +
                            (names_vhost ? "' in vhost '" + one.vhost + "'" : "'");
  const std::string held = counted(one.held, "message", "messages");
  const std::string part = counted(one.count, "of its", "of its") + " " +
                           counted(one.held, "ready message", "ready messages") +
                           " at once, the oldest first";
  const std::string what =
      one.cause == length ? " gives up " + part
      : one.cause == size
          ? " gives up about " + part + "; if those are the smaller ones, it gives up more"
      : one.cause == retention
          ? " is over its new limits and drops whole segments, with up to " + held
          : " has no consumer, so it is deleted with its " + held +
                " when it has been unused for " + duration_text(one.expires_ms) +
                ", which may be at once";
  return queue + what + ". What leaves " + fate_words(one.fate, one.lost) + ".";
}

std::string later_sentence(const LaterRisk& risk, const NamedQueues& queues, bool names_vhost) {
  return counted(queues.count, "queue", "queues") +
         (names_vhost ? " in vhost '" + risk.vhost + "'" : "") + " (" + some_names(queues) +
         ") can lose messages from then on: " + risk.changes + "." +
         (risk.fate ? " What a limit removes " + fate_words(*risk.fate, 0) + "." : "");
}

}  // namespace

std::string some_names(const NamedQueues& queues) {
  constexpr uint64_t kShownMax = 20;
  std::string text;
  uint64_t shown = 0;
  for (const std::string& name : queues.names) {
    if (shown == kShownMax) return text + " and " + std::to_string(queues.count - shown) + " more";
    text += (shown++ == 0 ? "" : ", ") + name;
  }
  return text;
}

std::vector<std::string> risk_sentences(const MessageRisks& risks, bool names_vhosts) {
  std::vector<std::string> out;
  if (risks.queues > 1) {
    out.push_back(counted(risks.queues, "queue gives", "queues give") + " up " +
                  counted(risks.messages, "message", "messages") + " in all, and " +
                  counted(risks.lost, "of them", "of them") + " cannot come back." +
                  (risks.queues > risks.largest.size() ? " Only the largest are named." : ""));
  }
  for (const Departure& one : risks.largest) out.push_back(departure_sentence(one, names_vhosts));
  for (const auto& [risk, queues] : risks.later)
    out.push_back(later_sentence(risk, queues, names_vhosts));
  if (risks.more_at_risk > 0) {
    out.push_back(counted(risks.more_at_risk, "more queue", "more queues") +
                  " can lose messages in other ways.");
  }
  return out;
}

void report_risks(const MessageRisks& risks, bool names_vhosts, Report& report, Json& answer) {
  const std::vector<std::string> sentences = risk_sentences(risks, names_vhosts);
  report.warnings.insert(report.warnings.begin(), sentences.begin(), sentences.end());
  answer["risks"] = sentences;
  answer["messages"] = report.messages = risks.messages;
  answer["messages_lost"] = report.messages_lost = risks.lost;
  report.facts["departures"] = risks.digest;
  for (const auto& [risk, queues] : risks.later)
    report.facts["later"].push_back(later_sentence(risk, {}, true));
}

void report_removed(Request& request, uint64_t count, Response& response) {
  if (count == 0) return;
  request.audit.count = request.report.messages = count;
  request.report.warnings.push_back("This has removed " + counted(count, "message", "messages") +
                                    ".");
  response.headers.emplace_back("Tarry-Messages-Removed", std::to_string(count));
}

void send_with_removed(std::shared_ptr<Request> request, const Responder& responder,
                       const MessageRisks& risks, Response response) {
  if (!risks.removals) return responder.send(std::move(response));
  risks.removals->then([request = std::move(request), responder,
                        response = std::move(response)](uint64_t count) mutable {
    report_removed(*request, count, response);
    responder.send(std::move(response));
  });
}

void amend_with_removed(AuditEvent& event, const Request&, const Json&, bool) {
  if (event.count) event.text += ", which removed #";
}

}  // namespace tarry::http
