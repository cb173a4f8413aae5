#include "http/failures/action_words.h"

#include <absl/strings/ascii.h>

#include <algorithm>

#include "http/api/common.h"
#include "tarrymq/monitor/concerns.h"
#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/text.h"

namespace tarry::http {
namespace {

std::string failed_matches_text(const MatchCounts& matched) {
  if (matched.waiting + matched.dead == 0) return "";
  if (matched.waiting == 0)
    return counted(matched.dead, "dead letter matches.", "dead letters match.");
  if (matched.dead + matched.last_attempt == 0)
    return counted(matched.waiting, "waiting message matches.", "waiting messages match.");
  const std::string text =
      matched.dead == 0
          ? counted(matched.waiting, "matches", "match")
          : counted(matched.waiting, "waiting message and ", "waiting messages and ") +
                counted(matched.dead, "dead letter match", "dead letters match");
  if (matched.last_attempt == 0) return text + ".";
  if (matched.waiting + matched.dead == 1) return text + ", and it is on its last attempt.";
  return text + ", and " +
         counted(matched.last_attempt, "is on its last attempt.", "are on their last attempt.");
}

std::string matches_text(const MatchCounts& matched) {
  std::string text = failed_matches_text(matched);
  const auto add = [&text](uint64_t count, const char* one, const char* many) {
    if (count > 0) add_listed(text, counted(count, one, many), " ");
  };
  add(matched.planned, "planned message matches.", "planned messages match.");
  add(matched.dropped + matched.discarded, "message in the trash matches.",
      "messages in the trash match.");
  add(matched.ready, "ready message matches.", "ready messages match.");
  add(matched.unacked, "unacknowledged message matches.", "unacknowledged messages match.");
  return text.empty() ? "No message matches." : text;
}

std::string retry_text(const FailureOrder& order, const MatchCounts& matched) {
  std::string text;
  if (matched.waiting > 0 && order.reset_budget.value_or(false)) {
    text += " Waiting messages are retried early, with a fresh budget.";
  } else if (matched.waiting > 0) {
    text += " Waiting messages are retried early, and each failure uses up an attempt.";
  }
  if (matched.planned > 0) text += " Planned messages are sent before their time.";
  if (matched.dead + matched.dropped > 0) {
    text += matched.dropped == 0 ? " Dead letters"
            : matched.dead == 0  ? " Dropped messages"
                                 : " Dead letters and dropped messages";
    text += " go back to the queue in which they died, ";
    text += order.reset_budget.value_or(true) ? "with a fresh budget." : "and keep their count.";
  }
  if (matched.discarded > 0)
    text += " Discarded messages go back to their wait, or to the end of their queue.";
  if (!order.rate) return text;
  const double seconds = static_cast<double>(matched.sum()) / *order.rate;
  const auto whole = static_cast<uint64_t>(std::clamp(seconds + 0.5, 1.0, 1e15));
  return text + " At this rate it takes about " + rough_duration_text(whole * 1000) + ".";
}

std::string left_held_text(const MessageFilter& filter, uint64_t count) {
  if (count == 0) return "";
  return " This leaves " + counted(count, "dead letter", "dead letters") + " that '" +
         filter.queue.value_or("") +
         "' holds for other queues. To take what it holds, name it as stored_in (--stored-in) "
         "instead of queue.";
}

std::string why_no_match(const FailureOrder& order) {
  const MessageFilter& filter = order.filter;
  std::string text;
  if (filter.queue && !order.or_held)
    text += " The queue is the one in which a message failed, by its whole name.";
  if (filter.message_id && !filter.allows(MessageState::planned))
    text += " A job that waits for its due time needs the state planned.";
  if (filter.names(MessageState::dropped) && !filter.allows(MessageState::discarded))
    text += " What a user has purged, deleted or let expire needs the state discarded.";
  if (!filter.cause_ids.empty()) text += " A cause needs its whole id or name.";
  if (filter.error)
    text += " An error is a text that a consumer has sent; a crash has only a cause.";
  if (filter.error || filter.body || filter.text) text += " Upper and lower case differ.";
  return text;
}

/// A filter may match in a queue that nobody had in mind.
std::string places_text(const std::map<std::string, uint64_t>& failed_in, const char* verb) {
  constexpr size_t kNamedMax = 5;
  if (failed_in.size() < 2) return "";
  std::string text;
  size_t named = 0;
  for (const auto& [queue, count] : failed_in) {
    if (named++ == kNamedMax) return text + ", and in other queues.";
    text += (named == 1                  ? std::string(" They ") + verb + " in '"
             : named == failed_in.size() ? " and '"
                                         : ", '") +
            queue + "' (" + std::to_string(count) + ")";
  }
  return text + ".";
}

std::string consequence_text(const FailureOrder& order, const MatchCounts& matched) {
  if (order.act == WaitingAct::redeliver) return retry_text(order, matched);
  if (order.act == WaitingAct::postpone)
    return " No retry comes for at least " + duration_text(order.delay_ms) + ".";
  if (order.act == WaitingAct::dead_letter)
    return " Each goes to the dead-letter exchange of its queue, without another attempt.";
  std::string text = " What is erased cannot be brought back.";
  if (matched.unacked > 0) {
    text +=
        " An unacknowledged message never comes back, whatever its worker answers, but that "
        "worker still has its copy, and the broker's files keep theirs until then.";
  }
  return text;
}

std::string messages_in(MessageState state, uint64_t count) {
  if (state == MessageState::dead) return counted(count, "dead letter", "dead letters");
  return std::to_string(count) + " " +
         (state == MessageState::unacked ? "unacknowledged" : message_state_name(state)) +
         (count == 1 ? " message" : " messages");
}

const char* why_left(WaitingAct act, Stays why) {
  switch (why) {
    case Stays::needless:
      if (act == WaitingAct::postpone) return ", whose wait already ends later.";
      return act == WaitingAct::redeliver ? ", for which no retry is needed." : " dead.";
    case Stays::wrong_state:
      return ", because this action takes only waiting and planned ones (--state waiting).";
    case Stays::with_consumer:
      return act == WaitingAct::drop
                 ? " that a worker holds. Repeat this later, or use erase_messages."
                 : " that a consumer holds. Repeat this when it has answered.";
    case Stays::moving:
      return " on the way to another queue or to the trash. Repeat this in a moment.";
    case Stays::halted:
      return " whose due time cannot be read. Such a job needs its id or the filter halted.";
    case Stays::duplicate:
      return ", because a duplicate needs its id or the reason duplicate.";
    case Stays::delayed:
      break;
  }
  return " in a delayed exchange, of which this action takes a message only by its id.";
}

/// Returns "stream 'a'" or "streams 'a', 'b'".
std::string streams_named(const std::vector<std::string>& streams) {
  std::string names;
  for (const std::string& name : streams) add_listed(names, "'" + name + "'");
  return (streams.size() == 1 ? "stream " : "streams ") + names;
}

std::string erasure_text(const FailureOutcome& outcome) {
  std::string text;
  if (outcome.incidents.count > 0) {
    text += " The error text is removed from " +
            counted(outcome.incidents.count, "incident.", "incidents.");
  }
  if (outcome.incidents.published > 0) {
    text +=
        " Messages to the incident_exchange may have told it. Erase those that are still "
        "stored by a text, in their vhost.";
  }
  if (const uint64_t count = outcome.unsearched.exclusive) {
    text += " This did not search " + counted(count, "exclusive queue", "exclusive queues") +
            ", whose messages end with their connection.";
  }
  return text;
}

/// Returns the past and the infinitive of what an action does to these matches.
std::pair<std::string, std::string> verbs_of(WaitingAct act, const MatchCounts& matched) {
  if (act == WaitingAct::postpone) return {"Postponed", "postpone"};
  if (act == WaitingAct::dead_letter) return {"Dead-lettered", "dead-letter"};
  if (act != WaitingAct::redeliver) return {"Erased", "erase"};
  if (matched.discarded > 0 && matched.discarded == matched.sum()) return {"Restored", "restore"};
  if (matched.planned > 0 && matched.planned == matched.sum()) return {"Released", "release"};
  return {"Retried", "retry"};
}

/// Returns "of queue 'q' in vhost '/'", if all matches are of one queue.
std::string place_text(const std::string& vhost, const FailureOutcome& outcome) {
  const auto& queues = outcome.failed_in;
  return (queues.size() == 1 ? "of queue '" + queues.begin()->first + "' " : "") + "in vhost '" +
         vhost + "'";
}

std::string result_text(const std::string& vhost, const FailureOrder& order,
                        const FailureOutcome& outcome) {
  const auto [past, verb] = verbs_of(order.act, outcome.matched);
  const uint64_t taken = outcome.affected + outcome.started, matched = outcome.matched.sum();
  const bool goes_on = outcome.started > 0 || (order.rate && taken > 0);
  return (goes_on ? "Started to " + verb : past) + " " +
         (taken < matched ? std::to_string(taken) + " of " : "") +
         counted(std::max(taken, matched), "message ", "messages ") + place_text(vhost, outcome) +
         "." + outcome.remarks;
}

bool is_undo(const FailureOrder& order) {
  const auto& reason = order.filter.reason;
  return order.act == WaitingAct::redeliver && (reason == "purged" || reason == "deleted");
}

}  // namespace

std::string as_sentence(std::string text) {
  if (!text.empty()) text.front() = absl::ascii_toupper(static_cast<unsigned char>(text.front()));
  return text.ends_with('.') || text.contains("run: tarrymqctl") ? text : text + ".";
}

void report_action(const std::string& vhost, const FailureOrder& order,
                   const FailureOutcome& outcome, Report& report) {
  const uint64_t matched = outcome.matched.sum();
  for (const std::string& problem : outcome.problems)
    report.warnings.push_back(as_sentence(problem));
  if (matched == 0 && is_undo(order)) {
    report.summary = "There is nothing to undo.";
    report.warnings.emplace_back(
        "The trash has none of these messages. They were brought back or erased before, or the "
        "trash could not keep them.");
    return;
  }
  report.messages = order.dry_run ? matched : outcome.affected;
  if (order.act == WaitingAct::drop || order.act == WaitingAct::erase)
    report.messages_lost = report.messages;
  if (!order.dry_run) {
    report.summary = result_text(vhost, order, outcome) + left_text(order, outcome);
    return;
  }
  if (matched > 0 && outcome.blocked == matched) {
    report.summary = matches_text(outcome.matched) + " None can be taken.";
    return;
  }
  report.summary = summary_of(order, outcome);
  report.notes = {"This takes only messages " + place_text(vhost, outcome) +
                  ", and none that fail or arrive later."};
  if (order.act == WaitingAct::dead_letter && matched > 0)
    report.notes.emplace_back("A retry can bring them back from where they go.");
}

std::vector<std::string> unsearched_sentences(const Unsearched& unsearched) {
  std::vector<std::string> sentences;
  if (const uint64_t count = unsearched.large_bodies) {
    sentences.push_back(counted(count, "message has a body", "messages have bodies") +
                        " above large_message_bytes, which cannot be searched. Select by a header "
                        "or an id instead.");
  }
  if (!unsearched.streams.empty()) {
    sentences.push_back("There may be matches in " + streams_named(unsearched.streams) +
                        ", which read_stream can search.");
  }
  return sentences;
}

std::string left_text(const FailureOrder& order, const FailureOutcome& outcome) {
  std::string text;
  for (const auto& [what, count] : outcome.left)
    text += " This leaves " + messages_in(what.second, count) + why_left(order.act, what.first);
  text += outcome.faults_left.text();
  if (!outcome.streams.empty()) {
    text += " This leaves the matches in " + streams_named(outcome.streams) +
            ", because a stream cannot erase single messages. Use trim_stream, wait for its "
            "retention, or delete it.";
  }
  for (const std::string& sentence : unsearched_sentences(outcome.unsearched))
    text += " " + sentence;
  if (const uint64_t count = outcome.unsearched.unreadable)
    text += " You may not read " + counted(count, "queue", "queues") + " with messages.";
  return text + left_held_text(order.filter, outcome.left_held);
}

std::string summary_of(const FailureOrder& order, const FailureOutcome& outcome) {
  const MatchCounts& matched = outcome.matched;
  const bool all_failed = matched.planned + matched.ready + matched.unacked == 0;
  std::string text = matches_text(matched) +
                     places_text(outcome.failed_in, all_failed ? "failed" : "are or failed");
  if (matched.sum() > 0) {
    text += consequence_text(order, matched);
  } else if (outcome.left_held > 0 || !outcome.left.empty() || !outcome.streams.empty() ||
             !outcome.faults_left.text().empty()) {
    text = "No message is taken.";
  } else {
    text += why_no_match(order);
  }
  text += left_text(order, outcome);
  return order.act == WaitingAct::erase ? text + erasure_text(outcome) : text;
}

bool is_complete(const FailureOrder& order, const FailureOutcome& outcome) {
  const Unsearched& unsearched = outcome.unsearched;
  const bool erases = order.act == WaitingAct::drop || order.act == WaitingAct::erase;
  const auto is_needless = [](const auto& one) { return one.first.first == Stays::needless; };
  return std::ranges::all_of(outcome.left, is_needless) && outcome.faults_left.text().empty() &&
         outcome.problems.empty() && outcome.streams.empty() && unsearched.large_bodies == 0 &&
         (!erases || unsearched.streams.empty()) &&
         (order.act != WaitingAct::erase || unsearched.unreadable == 0);
}

}  // namespace tarry::http
