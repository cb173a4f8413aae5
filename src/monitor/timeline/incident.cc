#include "tarrymq/monitor/incident.h"

namespace tarry::monitor {

// These names are stored, so they must not change.
NLOHMANN_DEFINE_TYPE_NON_INTRUSIVE_WITH_DEFAULT(Incident, id, topic, vhost, queue, subject, kind,
                                                text, cause, cause_id, link_queue, kinds, severity,
                                                audience, began_ms, ended_ms, episodes, worker,
                                                waited, failed, died, letters, is_open, of_queues,
                                                was_emptied, was_muted, told)

namespace {

std::string backlog_in_words(const Incident& one) {
  return std::string(one.ended_ms == 0 ? "So far, the backlog has" : "The backlog") + " reached " +
         counted(one.waited, "message", "messages");
}

std::string story_of_failures(const Incident& one) {
  const bool is_loss = one.kind != "failing" && one.kind != "breaker";
  if (is_loss && one.cause.empty()) return one.text;
  if (one.kind == "failing" && one.cause.empty() && one.failed == 0)
    return "The same messages kept coming back, because a worker requeued them or crashed on them.";
  std::string story = one.cause.empty()           ? "Deliveries failed"
                      : one.cause == kNoErrorText ? "Messages failed without an error text"
                                                  : one.cause;
  if (!story.ends_with('.')) story += '.';
  const uint64_t dead = std::max(one.died, one.letters);
  if (one.waited > 0 && !is_loss) {
    story += " " + backlog_in_words(one) + ", and " +
             (dead == 0 ? "none died." : counted(dead, "died.", "died."));
  } else if (dead > 0) {
    story +=
        (one.ended_ms == 0 ? " So far, " : " ") + counted(dead, "message died.", "messages died.");
  }
  if (one.kinds.contains("breaker")) story += " A breaker opened.";
  if (one.kinds.contains("dropped")) story += " Messages went to the trash.";
  if (one.kinds.contains("lost")) story += " Messages that the trash could not keep are lost.";
  return story;
}

/// A concern's own text is in the present tense. This returns null if that has to do.
const char* past_tense_of(const Incident& one) {
  constexpr std::pair<std::string_view, const char*> kWords[] = {
      {"worker", "A worker failed jobs that others finished."},
      {"stuck", "A worker was stuck."},
      {"halted", "Messages were halted."},
      {"no_stream", "The queue's stream did not exist."},
      {"feed_stopped", "The queue was full, so its stream could not feed it."},
      {"no_target", "Dead letters had no queue to go to."},
      {"planned", "Ordered groups waited behind planned jobs."},
      {"paused", "Deliveries were paused."},
      {"no_consumer", "Nobody consumed."},
      {"backlog", "The workers did not keep up."},
      {"dropped", "Messages were in the trash, because no queue had taken them."},
      {"disk", "The disk was nearly full or failing, so publishers were blocked."},
      {"memory", "Memory use was over its limit, so publishers were blocked."}};
  for (const auto& [name, words] : kWords) {
    if (name == (one.kind == "alarm" ? one.subject : one.kind)) return words;
  }
  return nullptr;
}

}  // namespace

std::string Incident::story() const {
  std::string story = topic == kFailuresTopic ? story_of_failures(*this) : text;
  if (const char* past = past_tense_of(*this);
      past != nullptr && ended_ms != 0 && topic != kFailuresTopic) {
    story = past;
    if (!worker.empty())
      story = kind == "stuck" ? "The worker '" + worker + "' was stuck."
                              : story + " It was " + worker + ".";
    if (waited > 0) story += " " + backlog_in_words(*this) + ".";
  } else if (ended_ms != 0 && !topic.empty() && topic != kFailuresTopic) {
    story.insert(0, "At the time: ");
  }
  // A text may end with a command, which the next sentence must not seem to continue.
  const bool goes_on = gave_way() || was_emptied || was_muted || episodes > 1;
  if (goes_on && !story.ends_with('.')) story += " -";
  if (gave_way())
    story += " It may have gone on, but its vhost had too many incidents to follow this one.";
  if (was_emptied) story += " A user removed messages or the queue.";
  if (was_muted) story += " It may have gone on, but a user muted it.";
  if (episodes > 1) story += " The trouble began " + counted(episodes, "time.", "times.");
  return story;
}

Json Incident::shown() const {
  Json counts;
  if (!queue.empty())
    counts = {{"waited", waited}, {"failed", failed}, {"dead", std::max(died, letters)}};
  return {{"type", "incident"},
          {"id", id},
          {"time", began_ms},
          {"ended", ended_ms != 0 ? Json(ended_ms) : Json()},
          {"kind", kind},
          {"kinds", kinds},
          {"level", level()},
          {"vhost", text_or_null(vhost)},
          {"queue", text_or_null(queue)},
          {"cause", text_or_null(cause)},
          {"cause_id", text_or_null(cause_id)},
          {"counts", std::move(counts)},
          {"episodes", episodes},
          {"text", story()},
          {"finding", text}};
}

std::string Incident::stored() const { return json_text(*this); }

std::optional<Incident> Incident::from_stored(const std::string& text) {
  try {
    return Json::parse(text).get<Incident>();
  } catch (const Json::exception&) {
    return std::nullopt;
  }
}

}  // namespace tarry::monitor
