#include "broker/failures/erasure.h"

#include <algorithm>
#include <array>

#include "broker/audit_port.h"
#include "broker/failures/queue_choice.h"
#include "broker/management/dead_letter_queues.h"
#include "broker/moves/desk.h"
#include "broker/moves/redrives.h"
#include "broker/moves/wipe.h"
#include "tarrymq/broker/management/audit.h"
#include "tarrymq/retry/cause.h"
#include "tarrymq/runtime/private_log.h"

namespace tarry {
namespace {

constexpr uint32_t kErasurePassesMax = 10, kErasurePauseMs = 100;

/// The conditions of a filter that tell what is in a message.
using ContentKey = std::pair<std::string_view, std::optional<std::string> MessageFilter::*>;
constexpr auto kContentKeys = std::to_array<ContentKey>({
    {"value", &MessageFilter::value},
    {"error", &MessageFilter::error},
    {"body", &MessageFilter::body},
    {"text", &MessageFilter::text},
    {"message_id", &MessageFilter::message_id},
    {"correlation_id", &MessageFilter::correlation_id},
    {"routing_key", &MessageFilter::routing_key},
    {"group", &MessageFilter::group},
});

/// Returns true if it has hidden something.
bool hide_content(const Erased& erased, RedriveInfo& redrive) {
  if (redrive.vhost != erased.vhost || !erased.may_read(redrive.queue)) return false;
  bool has_changed = false;
  for (const auto& [key, field] : kContentKeys) {
    std::optional<std::string>& value = redrive.request.filter.*field;
    if (!value || !erased.tells(key, *value)) continue;
    value = kHiddenSecret;
    has_changed = true;
  }
  return has_changed;
}

/// A message can move to a queue that a pass has already seen, or that it has not chosen. So the
/// passes go on until one after the first finds nothing.
class Erasure : public std::enable_shared_from_this<Erasure> {
 public:
  Erasure(Core& core, FailureOperations& failures, Login login, const std::string& vhost,
          FailureOrder order, Answer<FailureOutcome> answer)
      : core_(core),
        failures_(failures),
        login_(std::move(login)),
        order_(std::move(order)),
        answer_(std::move(answer)),
        erased_(std::make_shared<Erased>(Erased{vhost})) {
    const MessageFilter& filter = order_.filter;
    for (const auto& [key, field] : kContentKeys) {
      const std::string value = (filter.*field).value_or("");
      if (value.empty()) continue;
      erased_->values.push_back(value);
      if (key == "text" || key == "error") erased_->errors.parts.push_back(value);
    }
    erased_->may_read = queue_reader(core, login_, vhost);
    outcome_.at_ms = core.clock.wall_now().ceil_ms();
  }

  void begin_pass() {
    choose_queues(core_, login_, erased_->vhost, order_.filter,
                  [self = shared_from_this()](ChosenQueues chosen) { self->pass(chosen); });
  }

 private:
  void pass(ChosenQueues& chosen) {
    // Only the last pass tells what is left.
    outcome_.unsearched = chosen.unsearched;
    outcome_.problems = std::move(chosen.problems);
    outcome_.left.clear();
    streams_ = std::move(chosen.streams);
    affected_before_ = outcome_.affected;
    const auto round = std::make_shared<QueueRound<EraseOutcome>>();
    round->queues = std::move(chosen.queues);
    round->ask = [this, readers = std::move(chosen.readers)](const SharedQueue& queue, auto done) {
      queue->erase({.filter = filter_in(*queue, order_.filter, order_.or_held, readers),
                    .act = WaitingAct::erase,
                    .limit = order_.limit - outcome_.affected},
                   std::move(done));
    };
    if (order_.limit != UINT64_MAX) round->at_once = 1;
    round->take = [this](const SharedQueue& queue, const EraseOutcome& result) {
      take(queue->identity.name, result);
    };
    round->done = [self = shared_from_this()] { self->end_pass(); };
    round->start(core_);
  }

  void take(const std::string& queue, const EraseOutcome& result) {
    if (has_failed(result.error)) add_problem(outcome_.problems, result.error->text);
    erased_->errors.add(result.errors);
    outcome_.leave(Stays::moving, MessageState::moving, result.moving);
    outcome_.unsearched.large_bodies += result.large_bodies;
    const uint64_t count = result.erased.sum();
    if (count == 0) return;
    outcome_.matched += result.erased;
    outcome_.affected += count;
    outcome_.queues[queue] += count;
    if (count > result.erased.dead) outcome_.failed_in[queue] += count - result.erased.dead;
    for (const auto& [origin, letters] : result.origins) {
      outcome_.queues[origin] += letters;
      outcome_.failed_in[origin] += letters;
    }
  }

  void end_pass() {
    const bool has_erased = outcome_.affected > affected_before_, waits = !outcome_.left.empty();
    if (++passes_ < kErasurePassesMax && (passes_ == 1 || has_erased || waits)) {
      const auto again = [self = shared_from_this()] { self->later(&Erasure::begin_pass); };
      return waits ? core_.desks[0]->run_later(kErasurePauseMs * passes_, again) : again();
    }
    if (has_erased) {
      add_problem(outcome_.problems,
                  "messages that match keep arriving; stop their publisher and erase again");
    }
    search_streams(core_, std::move(streams_), order_.filter, outcome_,
                   [self = shared_from_this()] { self->later(&Erasure::forget_in_queues); });
  }

  void later(void (Erasure::*step)()) {
    order_.help.later([self = shared_from_this(), step] { (*self.*step)(); });
  }

  /// A queue that has passed a message on may still have its error.
  void forget_in_queues() {
    const ErasedErrors& errors = erased_->errors;
    if (errors.cause_ids.empty() && errors.parts.empty()) return forget_in_records();
    const auto round = std::make_shared<QueueRound<EraseOutcome>>();
    round->queues = queues_for(core_, login_, erased_->vhost, {.any_state = true}).queues;
    add_queues_of_origin(round->queues);
    round->at_once = 16;
    round->ask = [this, &errors](const SharedQueue& queue, auto done) {
      queue->erase({.forget = {erased_, &errors}}, std::move(done));
    };
    round->take = [](const SharedQueue&, const EraseOutcome&) {};
    round->done = [self = shared_from_this()] { self->later(&Erasure::find_living_causes); };
    round->start(core_);
  }

  void add_queues_of_origin(std::vector<SharedQueue>& queues) const {
    const std::shared_lock lock(core_.registry.mutex);
    for (const auto& [name, count] : outcome_.queues) {
      if (const auto entry = core_.registry.find_queue(erased_->vhost, name))
        queues.push_back(entry->handle);
    }
  }

  /// The count also frees the causes that no message has any more.
  void find_living_causes() {
    failures_.causes(login_, erased_->vhost, "",
                     [self = shared_from_this()](const Result<CauseList, PeerError>& list) {
                       for (size_t i = 0; list && i < list->rows.size(); ++i)
                         self->erased_->living_causes.insert(list->rows[i].id);
                       self->later(&Erasure::forget_in_records);
                     });
  }

  void forget_in_records() {
    const Erased& erased = *erased_;
    core_.redrives->edit_ended([&](RedriveInfo& one) { return hide_content(erased, one); });
    core_.audit->forget(erased);
    shorten_private_lines(erased.vhost, erased.may_read);
    order_.help.rewrite_incidents(erased_, [self = shared_from_this()](RewrittenIncidents done) {
      self->outcome_.incidents = done;
      self->core_.shards[0]->post([self] { self->finish(); });
    });
  }

  void finish() {
    wipe_erased(core_, [self = shared_from_this()] { self->answer_(std::move(self->outcome_)); });
  }

  Core& core_;
  FailureOperations& failures_;
  const Login login_;
  const FailureOrder order_;
  const Answer<FailureOutcome> answer_;
  const std::shared_ptr<Erased> erased_;
  FailureOutcome outcome_;
  std::vector<SharedQueue> streams_;
  uint64_t affected_before_ = 0;  // this pass
  uint32_t passes_ = 0;
};

}  // namespace

bool Erased::ends_cause(const std::string& id, std::string_view cause) const {
  return errors.has_part_of(cause) || (errors.has_cause(id) && !living_causes.contains(id));
}

bool Erased::tells(std::string_view key, std::string_view value) const {
  // A cause can be given by its name.
  const bool is_of_errors = key == "error" || key == "text" || key == "cause";
  if (value.empty() || value == kHiddenSecret ||
      (!is_of_errors && std::ranges::count(kContentKeys, key, &ContentKey::first) == 0))
    return false;
  const auto is_in_value = [&](const std::string& one) { return value.contains(one); };
  const auto has_value = [&](const std::string& line) { return line.contains(value); };
  return std::ranges::any_of(values, is_in_value) ||
         (is_of_errors && std::ranges::any_of(errors.lines, has_value)) ||
         (key == "cause" && errors.cause_ids.contains(cause_id(value)));
}

void start_erasure(Core& core, FailureOperations& failures, const Login& login,
                   const std::string& vhost, FailureOrder order, Answer<FailureOutcome> answer) {
  std::make_shared<Erasure>(core, failures, login, vhost, std::move(order), std::move(answer))
      ->begin_pass();
}

}  // namespace tarry
