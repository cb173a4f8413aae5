#include "links/link.h"

#include <algorithm>

#include "links/broker_target.h"
#include "links/url_target.h"
#include "tarrymq/queue/queue_handle.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/printable.h"
#include "tarrymq/runtime/random.h"

namespace tarry::links {
namespace {

constexpr int64_t kPatienceMs = 5000, kNever = INT64_MAX;
constexpr const char* kHeldReason =
    "paused, because the data is a copy; tarrymqctl resume_links starts it";
using State = LinkStatus::State;

LinkStatus::End shown_end(const LinkDefinition::End& end) {
  if (end.uris.empty()) return {"", "amqp091", end.place};
  const LinkUri& uri = end.uris.front();
  return {uri.shown, uri.scheme == LinkUri::Scheme::http ? "http" : "amqp091", end.place, uri.path};
}

int64_t backoff_ms(int64_t delay_ms, int failures) {
  constexpr int64_t kLongestMs = 60'000;
  const int doublings = std::clamp(failures - 9, 0, 16);
  const int64_t ms = std::max(delay_ms, std::min(delay_ms << doublings, kLongestMs));
  return ms * static_cast<int64_t>(80 + random_seed() % 41) / 100;
}

}  // namespace

struct Link::Ends {
  Ends(Link& link, bool trusted, int64_t now_ms)
      : soon(link.shared_.loop),
        run{link.shared_,
            link.wanted_,
            *link.wanted_.definition,
            link.status_,
            trusted,
            [this, &link] { soon.set(0, [&link] { link.advance(monotonic_ms()); }); },
            link.readers_ ? &*link.readers_ : nullptr},
        since_ms(now_ms) {
    run.shared.runs.add(run.link.vhost);
  }
  ~Ends() { run.shared.runs.remove(run.link.vhost); }

  LoopTimer soon;
  Run run;
  Source source{run};
  std::unique_ptr<Target> target;  // null while it cleans up, or only collects
  const int64_t since_ms;
  int64_t patience_end_ms = kNever, closing_end_ms = kNever;
  bool announced = false, cleans_up = false;
  bool obsolete = false;  // The link has moved on, so a failure of this run does not count.
};

Link::Link(Shared& shared, WantedLink wanted, std::string id)
    : shared_(shared), wanted_(std::move(wanted)), saved_(wanted_.record) {
  const LinkDefinition& definition = *wanted_.definition;
  status_.kind = definition.kind;
  status_.vhost = wanted_.vhost;
  status_.name = wanted_.name;
  status_.id = std::move(id);
  status_.source = shown_end(definition.source);
  status_.target = shown_end(definition.target);
  if (wanted_.queue) {
    status_.target.place.queue = wanted_.queue->identity.name;
    if (!status_.source.place.queue) status_.source.place.queue = status_.target.place.queue;
  }
  if (!definition.keys_besides_demand.empty())
    readers_.emplace(shared_.host, definition.target).set_the_pace = definition.on_demand;
  status_.ack_mode = definition.ack_mode;
  status_.consumer_tag = definition.consumer_tag;
  if (status_.consumer_tag.empty()) {
    const std::string tag = (wanted_.queue ? "federation-link-" : "tarry-shovel-") + wanted_.name;
    status_.consumer_tag = short_text(tag);
  }
  restart();
}

Link::~Link() = default;

void Link::set_state(State state, std::string reason) {
  if (state != status_.state || status_.changed_ms == 0)
    status_.changed_ms = shared_.host.broker_ms();
  status_.state = state;
  status_.reason = std::move(reason);
  status_.waiting_for.clear();
  status_.blocked_status = "running";
  status_.next_attempt_ms = status_.connected_since_ms = 0;
}

bool Link::follow(const WantedLink& wanted) {
  // An auto-delete source would not outlast a new run.
  if (readers_ && wanted.definition->on_demand != readers_->set_the_pace &&
      wanted.record.id == wanted_.record.id &&
      wanted.definition->keys_besides_demand == wanted_.definition->keys_besides_demand &&
      !wanted_.record.bookmark) {
    readers_->set_the_pace = wanted.definition->on_demand;
    wanted_.record.revision = wanted.record.revision;
  }
  if (wanted.record.revision != wanted_.record.revision || wanted.queue != wanted_.queue ||
      wanted.set_revision != wanted_.set_revision)
    return false;
  const auto standing = [](auto& link) {
    return std::tie(link.record.paused, link.record.held, link.record.owner, link.fault,
                    link.trusted);
  };
  if (standing(wanted) == standing(std::as_const(wanted_))) return true;
  standing(wanted_) = standing(wanted);
  restart();
  return true;
}

void Link::restart() {
  if (retired_) return;
  finish(kPatienceMs);
  if (ends_) ends_->obsolete = true;
  failures_ = vain_runs_ = 0;
  probe_.reset();
  probe_claim_.set(0);
  status_.owner = wanted_.record.owner;
  status_.held = wanted_.record.held;
  status_.paused = wanted_.record.paused || status_.held;
  const std::string obstacle = wanted_.record.paused ? "paused"
                               : status_.held        ? kHeldReason
                                                     : wanted_.fault;
  // A paused shovel keeps its binding, so that it misses no event.
  const bool collects =
      wanted_.definition->source.place.exchange && !status_.held && wanted_.fault.empty();
  next_attempt_ms_ = obstacle.empty() || collects ? 0 : kNever;
  set_state(obstacle.empty() ? State::starting : State::terminated, obstacle);
}

bool Link::is_connected() const { return ends_ && !ends_->run.finishing; }

void Link::give_way() {
  ends_->obsolete = true;  // This is no failure, so the link tries again at once.
  ends_->run.note("it closes its connections, because another vhost's links need their share");
  finish(kPatienceMs);
}

void Link::retire(int64_t patience_ms) {
  finish(patience_ms);
  retired_ = true;
  if (ends_) ends_->obsolete = true;
  set_state(State::terminated, "the broker is stopping");
}

/// A successor that reads an exchange has the same queue, and removes the old binding itself.
void Link::leave(const WantedLink* successor) {
  retire(kPatienceMs);
  const LinkDefinition::End& source = wanted_.definition->source;
  // The queue on another broker is also that of the original, which may still read it.
  if (!source.place.exchange || (wanted_.record.held && !source.is_local())) return;
  const bool is_replaced = successor && successor->record.id == wanted_.record.id;
  if (is_replaced && successor->definition->source.place.exchange) {
    if (!source.shares_an_address(successor->definition->source))
      warn_of_queue("the shovel has a new address, which may be that of another broker");
  } else if (wanted_.fault.empty()) {
    cleanup_deletes_ = !is_replaced;
  } else {
    warn_of_queue(wanted_.fault);
  }
}

void Link::warn_of_queue(const std::string& why) const {
  if (wanted_.definition->source.is_local()) return;  // It expires.
  shared_.log.warn(printable("shovel '" + wanted_.name + "' in vhost '" + wanted_.vhost +
                             "' has not removed its queue '" + collecting_queue(shared_, wanted_) +
                             "' at " + status_.source.uri + ": " + why),
                   wanted_.vhost);
}

/// The queue does not expire, so a deleted shovel that has used it keeps trying.
void Link::end_cleanup(Ends& ends, int64_t now_ms) {
  constexpr int64_t kDelayMs = 5000;
  const std::string& failure = ends.run.failure;
  const bool answered = ends.source.cleanup_answered();
  const bool again = !answered && *cleanup_deletes_ && !wanted_.definition->source.is_local() &&
                     wanted_.record.started_ms != 0;
  if (answered ? !failure.empty() : cleanup_failures_ == 0) {
    warn_of_queue((failure.empty() ? "no answer" : failure) +
                  (again ? "; it keeps trying until this broker stops" : ""));
  }
  if (!again) return cleanup_deletes_.reset();
  next_cleanup_ms_ = now_ms + backoff_ms(kDelayMs, ++cleanup_failures_);
}

/// The record has the bookmark only as it was stored before the change.
void Link::take_over(const Link& old) {
  const LinkRecord& record = old.wanted_.record;
  if (record.bookmark && record.id == wanted_.record.id &&
      (old.has_run_ || !wanted_.record.bookmark) &&
      inherits_bookmark(*wanted_.definition, *old.wanted_.definition))
    wanted_.record.bookmark = record.bookmark;
}

void Link::finish(int64_t patience_ms) {
  if (!ends_) return;
  ends_->run.finishing = true;
  ends_->patience_end_ms = std::min(ends_->patience_end_ms, monotonic_ms() + patience_ms);
  ends_->run.wake();
}

bool Link::is_needed(int64_t now_ms) {
  constexpr int64_t kLingerMs = 10'000;
  const bool stays = ends_ && ends_->source.consumes();  // Its leaving may delete the source.
  if (readers_) {
    readers_->look(now_ms);
    if (!readers_->set_the_pace) return true;
    return readers_->queue() &&
           (eager || stays || !readers_->have_left() || (ends_ && ends_->source.held() > 0));
  }
  if (eager || stays || wanted_.queue->figures()[Figure::consumers] > 0) consumed_ms_ = now_ms;
  return now_ms < consumed_ms_ + kLingerMs;
}

bool Link::tick(int64_t now_ms, bool may_start) {
  const bool needed = is_needed(now_ms);
  measure(now_ms);
  if (ends_) {
    if (!needed) finish(kPatienceMs);
    ends_->source.tick(now_ms);
    if (ends_->target) ends_->target->tick(now_ms);
    advance(now_ms);
    return false;
  }
  if (cleanup_deletes_ ? now_ms < next_cleanup_ms_ : retired_ || now_ms < next_attempt_ms_)
    return false;
  if (!needed && status_.waiting_for.empty()) {
    set_state(State::running);
    status_.waiting_for = readers_ ? "readers" : "consumers";
  }
  if (needed && may_start) start(now_ms);
  return ends_ != nullptr;
}

void Link::start(int64_t now_ms) {
  ends_ = std::make_unique<Ends>(*this, wanted_.trusted, now_ms);
  if (cleanup_deletes_) {
    ends_->cleans_up = true;
    ends_->patience_end_ms = now_ms + kPatienceMs;
    return ends_->source.clean_up(*cleanup_deletes_);
  }
  if (status_.paused) return ends_->source.collect();
  has_run_ = true;
  ends_->run.probe = std::move(probe_);
  if (wanted_.definition->calls_url())
    ends_->target = std::make_unique<UrlTarget>(ends_->run, ends_->source);
  else
    ends_->target = std::make_unique<BrokerTarget>(ends_->run, ends_->source);
  if (wanted_.definition->source.place.exchange) ends_->source.collect();
  ends_->run.wake();
}

void Link::advance(int64_t now_ms) {
  constexpr int64_t kClosingMs = 500;
  Run& run = ends_->run;
  Target* const target = ends_->target.get();
  Source& source = ends_->source;
  if (!run.probe) probe_claim_.set(0);
  if (!run.finishing && target && target->ready()) source.start(*target);
  if (!run.finishing && source.started() && !std::exchange(ends_->announced, true)) {
    const bool comes_and_goes = wanted_.queue || (readers_ && readers_->set_the_pace);
    if (!comes_and_goes || status_.state == State::terminated)
      log_for("links")->info("{} is running", run.label());
    set_state(State::running);
    status_.connected_since_ms = shared_.host.broker_ms();
    if (wanted_.record.started_ms == 0) {
      wanted_.record.started_ms = status_.connected_since_ms;
      save();
    }
    save_progress();
    source.tick(now_ms);
  }
  const auto life_ms = run.definition.ends_after_ms;
  if (life_ms && ends_->announced &&
      shared_.host.broker_ms() >= wanted_.record.started_ms + static_cast<uint64_t>(*life_ms))
    run.done = true;
  if (run.done || now_ms >= ends_->patience_end_ms) run.finishing = true;
  if (!run.finishing) return;
  ends_->patience_end_ms = std::min(ends_->patience_end_ms, now_ms + kPatienceMs);
  const bool busy = source.busy() || (source.is_open() && target && target->busy()) ||
                    (source.is_binding() && !ends_->obsolete);
  if (busy && now_ms < ends_->patience_end_ms && ends_->closing_end_ms == kNever) return;
  ends_->closing_end_ms = std::min(ends_->closing_end_ms, now_ms + kClosingMs);
  const bool target_closed = !target || target->close();
  if ((source.close() && target_closed) || now_ms >= ends_->closing_end_ms) end_run(now_ms);
}

void Link::end_run(int64_t now_ms) {
  constexpr int64_t kSettledMs = 60'000, kHurryMs = 500, kUrgentMs = 2000;
  constexpr int kVainRunsMax = 3, kHurriedAttemptsMax = 10;
  const std::unique_ptr<Ends> ends = std::move(ends_);
  if (ends->cleans_up) return end_cleanup(*ends, now_ms);
  Run& run = ends->run;
  save_progress();
  if (run.done) {
    log_for("links")->info("{} is done and deletes itself", run.label());
    next_attempt_ms_ = kNever;
    return shared_.host.remove_shovel(wanted_);
  }
  if (ends->obsolete || run.failure.empty()) return;
  run.note(run.failure);
  // RabbitMQ drops a message of a quorum queue that has been given back 20 times.
  const MessagePtr stuck = ends->target ? ends->target->stuck_message() : nullptr;
  vain_runs_ = stuck ? vain_runs_ + 1 : 0;
  if (vain_runs_ >= kVainRunsMax && run.definition.source.uris[0].scheme != LinkUri::Scheme::local)
    probe_ = stuck;
  probe_claim_.set(probe_ ? probe_->body.size() : 0);
  if (!status_.paused) set_state(State::terminated, status_.last_error);
  failures_ = ends->announced && now_ms > ends->since_ms + kSettledMs ? 1 : failures_ + 1;
  const int64_t delay_ms = run.for_good ? 0 : run.definition.reconnect_delay_ms;
  const int64_t hurry_ms = failures_ < kHurriedAttemptsMax ? kHurryMs : kUrgentMs;
  const int64_t wait_ms =
      run.hurries ? backoff_ms(std::min(delay_ms, hurry_ms), 0) : backoff_ms(delay_ms, failures_);
  next_attempt_ms_ = delay_ms == 0 ? kNever : now_ms + wait_ms;
  if (delay_ms != 0 && !status_.paused)
    status_.next_attempt_ms = shared_.host.broker_ms() + static_cast<uint64_t>(wait_ms);
}

void Link::measure(int64_t now_ms) {
  if (std::exchange(seen_count_, status_.forwarded) != status_.forwarded)
    status_.last_message_ms = shared_.host.broker_ms();
  if (now_ms < measured_ms_ + 1000) return;
  const uint64_t count = status_.forwarded - std::exchange(measured_count_, status_.forwarded);
  status_.rate = static_cast<double>(count) * 1000 /
                 static_cast<double>(now_ms - std::exchange(measured_ms_, now_ms));
  save_progress();
}

void Link::save_progress() {
  const auto progress = [](const LinkRecord& record) {
    return std::tie(record.remaining, record.bookmark, record.old_bindings);
  };
  if (progress(wanted_.record) != progress(saved_)) save();
}

void Link::save() {
  saved_ = wanted_.record;
  if (!wanted_.queue) shared_.host.save_shovel(wanted_, {});
}

/// The messages that a webhook has failed to deliver wait in its queue, where no link sees them.
void Link::add_source_figures(LinkStatus& shown) const {
  const LinkDefinition::End& source = wanted_.definition->source;
  if (wanted_.queue || !source.place.queue || source.uris.size() != 1 || !source.is_local() ||
      source.uris.front().vhost != wanted_.vhost)
    return;
  const auto queue = shared_.host.find_queue(wanted_.vhost, *source.place.queue);
  if (!queue || queue->identity.type == QueueType::stream) return;
  const QueueFigures& figures = queue->figures();
  shown.backlog = figures[Figure::ready] + figures[Figure::delayed];
  const bool is_broken = figures[Figure::breaker_open] > 0;
  shown.is_failing = shown.is_failing || (is_broken && wanted_.definition->calls_url());
  if (shown.waiting_for != "messages") return;
  if (is_broken)
    shown.waiting_for = "the next probe of its queue's open breaker";
  else if (figures[Figure::delayed] > 0)
    shown.waiting_for = "messages that are not due yet";
}

LinkStatus Link::status() {
  measure(monotonic_ms());
  status_.pending = ends_ ? ends_->source.held() : 0;
  const auto& left = wanted_.record.remaining;
  status_.remaining_unacked = left ? left : wanted_.definition->ends_after_count;
  status_.remaining = status_.remaining_unacked;
  if (status_.remaining) *status_.remaining -= std::min(*status_.remaining, status_.pending);
  LinkStatus shown = status_;
  add_source_figures(shown);
  return shown;
}

}  // namespace tarry::links
