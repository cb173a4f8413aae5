#include "sim/scenario/operator.h"

#include <stdexcept>

#include "sim/scenario/encoding.h"
#include "support/manual_clock.h"
#include "tarrymq/broker/management/exchanges.h"
#include "tarrymq/broker/management/flows.h"
#include "tarrymq/broker/management/policies.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/broker/management/retries.h"
#include "tarrymq/broker/management/retry_rules.h"
#include "tarrymq/queue/setting_table.h"
#include "tarrymq/runtime/clock.h"

namespace tarry::scenario {
namespace {

class Operation {
 public:
  Operation(Management& management, Request& request, int now)
      : management_(management),
        retries_(*management.retries),
        request_(request),
        step_(request.step),
        now_(now) {}

  void send(int id) {
    const std::string companion = step_.queue == kHolding ? queue_ : "amq.retry-" + queue_;
    const auto counted =
        answer([](Request&, const RemovedMessages& removed) { return ok(removed.count); });
    BindingSpec binding;
    binding.source = exchange_name(step_.get(Option::exchange, kFanout));
    binding.destination = queue_;
    if (step_.action >= Action::set_flow) return send_flow();
    switch (step_.action) {
      case Action::declare:
        return declare();
      case Action::remove:
        return management_.queues->remove(login_, "/", queue_, step_.has(Option::if_unused),
                                          step_.has(Option::if_empty), counted);
      case Action::purge:
        return management_.queues->purge(login_, "/", queue_, counted);
      case Action::bind:
        return management_.exchanges->bind(login_, "/", binding, Plain{request_});
      case Action::unbind:
        return management_.exchanges->unbind(login_, "/", binding, Plain{request_});
      case Action::publish:
        return publish(id);
      case Action::get:
        return get();
      case Action::list_waiting:
        return list_waiting();
      case Action::redeliver_waiting:
        return act(WaitingAct::redeliver);
      case Action::dead_letter_waiting:
        return act(WaitingAct::dead_letter);
      case Action::drop_waiting:
        return act(WaitingAct::drop);
      case Action::purge_companion:
        return management_.queues->purge(login_, "/", companion, counted);
      case Action::remove_companion:
        return management_.queues->remove(login_, "/", companion, false,
                                          step_.has(Option::if_empty), counted);
      case Action::set_override:
        return management_.retries->put_override(login_, "/", queue_, retry_settings(),
                                                 Plain{request_});
      case Action::remove_override:
        return management_.retries->put_override(login_, "/", queue_, std::nullopt,
                                                 Plain{request_});
      case Action::set_rule:
        return set_rule();
      case Action::remove_rule:
        return management_.retry_rules->remove("/", rule_name(step_.queue), Plain{request_});
      case Action::set_policy:
        return set_policy();
      case Action::redrive:
        return redrive();
      default:
        return retries_.cancel_redrive(login_, running_redrive(management_, step_.queue),
                                       Plain{request_});
    }
  }

 private:
  /// Records "ok" or the error code.
  struct Plain {
    Request& request;
    void operator()(const auto& result) const {
      set_answer(request, result ? "ok" : std::to_string(result.error().code));
    }
  };
  /// Records what `read` makes of the result, or the error code.
  template <class Read>
  struct Detailed {
    Request& request;
    Read read;
    void operator()(const auto& result) const {
      set_answer(request, result ? read(request, *result) : std::to_string(result.error().code));
    }
  };
  template <class Read>
  Detailed<Read> answer(Read read) {
    return {request_, read};
  }

  void send_flow() {
    FlowOperations& flows = *management_.flows;
    const QueueRequest of{login_, "/", queue_};
    const std::string key = value_name(Option::key, step_.get(Option::key, 1));
    const auto counts = [](Request&, const GroupAnswer& found) {
      const GroupLook& group = found.groups.at(0);
      return ok(group.ready, group.unacked) + " " + std::to_string(group.delayed);
    };
    switch (step_.action) {
      case Action::set_flow:
        return flows.put_override(of, flow_values(), Plain{request_});
      case Action::pause:
        return flows.put_pause(of, pause(), Plain{request_});
      case Action::resume:
        return flows.put_pause(of, std::nullopt, Plain{request_});
      case Action::close_breakers:
        return flows.close_breakers(of, Plain{request_});
      case Action::set_group:
        return flows.put_exception(of, key, exception(), Plain{request_});
      case Action::show_group:
        return flows.list_groups(of, {key}, answer(counts));
      default:
        return flows.purge_group(
            of, key, answer([](Request&, const GroupAnswer& done) { return ok(done.purged); }));
    }
  }

  FlowValues flow_values() const {
    const auto values = read_settings(kFlowRows, queue_arguments(step_), &SettingKey::argument);
    if (!values) throw std::runtime_error("a flow setting is refused");
    return *values;
  }

  Pause pause() const {
    Pause pause{"", ManualClock().wall_now().floor_ms() + now_};
    if (step_.has(Option::ms)) pause.until_ms = pause.since_ms + step_[Option::ms];
    return pause;
  }

  GroupException exception() const {
    GroupException exception{value(Option::group_limit), {}, step_.has(Option::paused)};
    if (step_.has(Option::group_rate))
      exception.rate = parse_rate(value_name(Option::group_rate, step_[Option::group_rate]));
    return exception;
  }

  std::optional<uint64_t> value(Option option) const {
    return step_.has(option) ? std::optional<uint64_t>(step_[option]) : std::nullopt;
  }

  void declare() {
    QueueDeclare declare;
    declare.name = queue_;
    declare.durable = !step_.has(Option::transient);
    declare.auto_delete = step_.has(Option::auto_delete);
    declare.arguments = queue_arguments(step_);
    management_.queues->declare(login_, "/", declare, Plain{request_});
  }

  void publish(int id) {
    const Publish& sent = request_.publishes.emplace_back(make_publish(step_, id));
    management_.exchanges->publish(
        login_,
        {"/", exchange_name(sent.destination), queue_, header_of(sent.message),
         body_of(sent.message)},
        answer([](Request&, bool routed) { return routed ? "ok" : "nack"; }));
  }

  void get() {
    constexpr std::array kModeByVerdict{GetMode::reject_requeue_true, GetMode::ack_requeue_false,
                                        GetMode::reject_requeue_false, GetMode::ack_requeue_true};
    const auto read = [](Request& request, const std::vector<GotMessage>& messages) {
      for (const GotMessage& got : messages) {
        request.got.push_back(
            {decode_message(route_of(got.exchange, got.routing_key), got.header, got.body),
             got.redelivered, 0, static_cast<int>(got.message_count)});
      }
      return "ok";
    };
    management_.queues->get_messages(login_, "/", queue_, step_.get(Option::count, 1),
                                     kModeByVerdict.at(static_cast<size_t>(step_.verdict())),
                                     UINT64_MAX, answer(read));
  }

  void list_waiting() {
    WaitingQuery query;
    query.payload_bytes = 10;
    const auto read = [](Request& request, const WaitingPage& page) {
      for (const WaitingMessage& m : page.messages) {
        request.listed.push_back({m.halted && !m.expires ? kHalted : scenario_time(m.due_ms),
                                  std::stoi(m.body), static_cast<int>(m.delivery_count),
                                  m.last_error.empty() ? 0 : std::stoi(m.last_error)});
      }
      return ok(page.total);
    };
    retries_.list_waiting(login_, "/", queue_, query, answer(read));
  }

  void act(WaitingAct what) {
    WaitingOrder order;
    order.act = what;
    if (step_.has(Option::count)) order.filter.emplace().count_max = value(Option::count);
    const auto read = [](Request&, const WaitingOutcome& outcome) {
      return outcome.failed > 0 ? ok(outcome.affected, outcome.failed) : ok(outcome.affected);
    };
    retries_.act_on_waiting(login_, "/", queue_, order, answer(read));
  }

  RetryOverride retry_settings() const {
    RetryOverride settings{value(Option::min), value(Option::multiplier),
                           value(Option::max), value(Option::limit),
                           std::nullopt,       value(Option::max_age)};
    if (step_.has(Option::delays))
      settings.delays =
          RetryDelays(*parse_delays(value_name(Option::delays, step_[Option::delays])));
    return settings;
  }

  void set_rule() {
    const std::string pattern =
        value_name(Option::pattern, step_.get(Option::pattern, kEveryQueue));
    management_.retry_rules->put(
        {},
        {"/", rule_name(step_.queue), pattern, step_.get(Option::priority, 0), retry_settings()},
        Plain{request_});
  }

  void set_policy() {
    const PolicyInfo policy{"/", queue_, queue_, "queues", 0, policy_definition(step_)};
    if (policy.definition.empty())
      return management_.policies->remove("/", queue_, false, Plain{request_});
    management_.policies->put(policy, false, Plain{request_});
  }

  void redrive() {
    RedriveRequest order;
    if (step_.has(Option::target)) order.target = queue_name(step_[Option::target]);
    if (step_.has(Option::reason)) order.filter.reason = kReasonNames.at(step_[Option::reason]);
    if (step_.has(Option::paced)) order.rate = 1000.0 / kRedrivePaceMs;
    order.limit = value(Option::limit);
    order.reset_budget = !step_.has(Option::keep_budget);
    order.dry_run = step_.has(Option::dry_run);
    const auto read = [](Request&, const RedriveStarted& started) {
      return started.id == 0 ? ok(started.matched) : "ok";
    };
    retries_.start_redrive(login_, "/", queue_, order, answer(read));
  }

  Management& management_;
  RetryOperations& retries_;
  Request& request_;
  const Step& step_;
  const int now_;
  const Login login_{"guest"};
  const std::string queue_ = queue_name(step_.queue);
};

}  // namespace

void operate(Management& management, Request& request, int id, int now) {
  Operation(management, request, now).send(id);
}

uint64_t running_redrive(Management& management, int queue) {
  for (const RedriveInfo& info : management.retries->redrives()) {
    if (info.state == "running" && info.queue == queue_name(queue)) return info.id;
  }
  return 0;
}

}  // namespace tarry::scenario
