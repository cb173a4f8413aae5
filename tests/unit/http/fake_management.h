#pragma once

#include <nlohmann/json.hpp>

#include "tarrymq/broker/management/connections.h"
#include "tarrymq/broker/management/definitions.h"
#include "tarrymq/broker/management/exchanges.h"
#include "tarrymq/broker/management/failures.h"
#include "tarrymq/broker/management/links.h"
#include "tarrymq/broker/management/node.h"
#include "tarrymq/broker/management/parameters.h"
#include "tarrymq/broker/management/permissions.h"
#include "tarrymq/broker/management/policies.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/broker/management/retries.h"
#include "tarrymq/broker/management/retry_rules.h"
#include "tarrymq/broker/management/schedules.h"
#include "tarrymq/broker/management/users.h"
#include "tarrymq/broker/management/vhosts.h"

namespace tarry::http_test {

/// A broker made of plain vectors: what a test puts in is listed, what the API asks for is
/// written down. Users: guest (administrator), watcher (monitoring), maker (policymaker), tenant
/// (management, only in "tenant"), nobody (no tag). All have the password "pw" but guest ("guest").
struct FakeState {
  FakeState& operator=(const FakeState&) = delete;  // A virtual base could be moved twice.

  std::vector<UserInfo> user_list{
      {"guest", "", "rabbit_password_hashing_sha256", {"administrator"}},
      {"watcher", "", "rabbit_password_hashing_sha256", {"monitoring"}},
      {"maker", "", "rabbit_password_hashing_sha256", {"policymaker"}},
      {"tenant", "", "rabbit_password_hashing_sha256", {"management"}},
      {"nobody", "", "rabbit_password_hashing_sha256", {}}};
  std::vector<PermissionInfo> permission_list{{"guest", "/", ".*", ".*", ".*"},
                                              {"maker", "/", ".*", ".*", ".*"},
                                              {"tenant", "tenant", ".*", ".*", ".*"}};
  std::vector<VhostInfo> vhost_list{{.name = "/"}, {.name = "tenant"}};
  std::vector<QueueInfo> queue_list;
  std::vector<CauseRow> cause_list;
  std::vector<std::string> cause_problems;
  std::vector<BindingInfo> binding_list;
  std::vector<PolicyInfo> policy_list;
  std::vector<std::shared_ptr<const ConnectionFigures>> connection_list;
  std::vector<ConsumerView> consumer_list;
  std::optional<uint64_t> head_timestamp_s;
  std::vector<LoginAttempts> attempts_list, attempts_by_source;
  std::vector<GotMessage> messages;
  OverviewInfo overview_info;
  ImportReport import_report;
  std::vector<TopicPermissionInfo> topic_permission_list;
  std::vector<ParameterInfo> parameter_list;
  std::vector<LinkStatus> link_list;
  // What was asked for last.
  struct Limit {
    std::string whose, limit;
    std::optional<int64_t> value;
  };
  std::vector<Limit> put_limits;
  VhostInfo put_vhost_info;
  std::string deleted_topic_exchange, imported;
  QueueDeclare declared_queue;
  ExchangeDeclare declared_exchange;
  PublishMessage published;
  PolicyInfo put_policy_info;
  BindingSpec bound;
  GetMode got_mode{};
  uint32_t got_count = 0;
  std::string deleted_queue, purged_queue;
  RetryInfo retry_info;
  std::string overridden_queue;
  UserInfo put_user_info;
  std::optional<std::string> put_user_password;
  std::vector<PermissionInfo> put_permissions;
  std::function<void()> during_export = [] {};
  std::optional<PeerError> next_error;  // given once by the next operation

  template <class Rights>
  static std::vector<Rights> rights_in(std::vector<Rights> all, const Scope& scope) {
    std::erase_if(all, [&](const Rights& one) {
      return (!scope.vhost.empty() && scope.vhost != one.vhost) ||
             (scope.user && *scope.user != one.user);
    });
    return all;
  }
  template <class T>
  void give(const Answer<T>& answer, T value) {
    if (auto error = std::exchange(next_error, std::nullopt)) return answer(*error);
    answer(Result<T, PeerError>(kAsValue, std::move(value)));
  }
  void give(const Answer<void>& answer) {
    if (auto error = std::exchange(next_error, std::nullopt)) return answer(*error);
    answer({});
  }
};

struct FakeUserOperations : UserOperations, virtual FakeState {
  void log_in(std::string name, std::string password, LoginOrigin,
              std::function<void(std::optional<UserInfo>)> answer) override {
    auto found = find(name);
    if (found && password != (name == "guest" ? "guest" : "pw")) found.reset();
    answer(found);
  }
  std::vector<LoginAttempts> login_attempts(bool by_source) override {
    return by_source ? attempts_by_source : attempts_list;
  }
  void forget_login_attempts() override {
    attempts_list.clear();
    attempts_by_source.clear();
  }
  std::vector<UserInfo> list() override { return user_list; }
  std::optional<UserInfo> find(std::string_view name) override {
    for (const auto& u : user_list) {
      if (u.name == name) return u;
    }
    return std::nullopt;
  }
  void put(UserInfo info, std::optional<std::string> password, Answer<bool> answer,
           UserTerms) override {
    put_user_info = std::move(info);
    put_user_password = std::move(password);
    give(answer, true);
  }
  void remove(std::string, Answer<void> answer, UserTerms) override { give(answer); }
  Result<void, PeerError> may_lose(const std::set<std::string>&) override { return {}; }
  void put_limit(std::string name, std::string limit, std::optional<int64_t> value,
                 Answer<void> answer) override {
    put_limits.push_back({name, limit, value});
    give(answer);
  }
};

struct FakePermissionOperations : PermissionOperations, virtual FakeState {
  bool may_access(const Login& login, std::string_view vhost) override {
    const std::string& name = login.user;
    for (const auto& p : permission_list) {
      if (p.user == name && p.vhost == vhost) return true;
    }
    return false;
  }
  bool may_read(const Login& login, std::string_view vhost, std::string_view queue) override {
    return may_access(login, vhost) && queue != "secret";
  }
  Result<void, PeerError> may_write_to(const Login& login, std::string_view,
                                       std::string_view exchange) override {
    if (exchange != "secret") return {};
    return PeerError::access_refused("write access to exchange 'secret' refused for user '" +
                                     login.user + "'");
  }
  std::vector<PermissionInfo> list(const Scope& scope) override {
    return rights_in(permission_list, scope);
  }
  void put(PermissionInfo info, Answer<bool> answer) override {
    put_permissions.push_back(std::move(info));
    give(answer, true);
  }
  void remove(std::string, std::string, Answer<void> answer) override { give(answer); }
  std::vector<TopicPermissionInfo> list_topic(const Scope& scope) override {
    return rights_in(topic_permission_list, scope);
  }
  void put_topic(TopicPermissionInfo info, Answer<bool> answer) override {
    topic_permission_list.push_back(std::move(info));
    give(answer, true);
  }
  void remove_topic(std::string, std::string, std::string exchange, Answer<void> answer) override {
    deleted_topic_exchange = std::move(exchange);
    give(answer);
  }
};

struct FakeVhostOperations : VhostOperations, virtual FakeState {
  std::vector<VhostInfo> list(const Scope& scope) override {
    std::vector<VhostInfo> out = vhost_list;
    std::erase_if(out, [&](const VhostInfo& vhost) {
      return (!scope.vhost.empty() && scope.vhost != vhost.name) ||
             (scope.user && rights_in(permission_list, {vhost.name, scope.user}).empty());
    });
    return out;
  }
  std::vector<VhostInfo> list_without_totals(const Scope& scope) override {
    std::vector<VhostInfo> out = list(scope);
    for (VhostInfo& vhost : out) vhost.totals = {};
    return out;
  }
  uint64_t messages_in_trash(const std::string&) override { return 0; }
  void put(VhostInfo info, Answer<bool> answer) override {
    put_vhost_info = std::move(info);
    give(answer, true);
  }
  void remove(std::string, Answer<void> answer) override { give(answer); }
  void put_limit(std::string vhost, std::string limit, std::optional<int64_t> value,
                 Answer<void> answer) override {
    put_limits.push_back({vhost, limit, value});
    give(answer);
  }
};

struct FakeNodeOperations : NodeOperations, virtual FakeState {
  WallTime now() override { return WallTime::from_ms(overview_info.now_ms); }
  TimeOfDay time_of_day() override { return {}; }
  OverviewInfo overview(const Scope&) override { return overview_info; }
  OverviewInfo overview_without_totals() override {
    OverviewInfo info = overview_info;
    info.totals = {};
    info.consumers = 0;
    return info;
  }
  OverviewInfo status() override { return overview_without_totals(); }
  void set_listeners(std::vector<ListenerInfo> listeners) override {
    overview_info.listeners = std::move(listeners);
  }
  void set_facts(NodeFacts facts) override { overview_info.facts = std::move(facts); }
};

struct FakeExchangeOperations : ExchangeOperations, virtual FakeState {
  std::vector<ExchangeInfo> list(const Scope& scope) override {
    std::vector<ExchangeInfo> out;
    for (const auto& v : vhost_list) {
      if (!scope.vhost.empty() && scope.vhost != v.name) continue;
      for (const char* name : {"", "amq.direct", "amq.topic"}) out.push_back(*find(v.name, name));
    }
    return out;
  }
  std::optional<ExchangeInfo> find(std::string_view vhost, std::string_view name) override {
    const bool known = std::any_of(vhost_list.begin(), vhost_list.end(),
                                   [&](const auto& v) { return v.name == vhost; });
    if (!known || (name != "" && name != "amq.direct" && name != "amq.topic")) return std::nullopt;
    ExchangeInfo info;
    info.vhost = vhost, info.name = name, info.type = name == "amq.topic" ? "topic" : "direct",
    info.durable = true;
    return info;
  }
  void declare(const Login&, std::string, ExchangeDeclare declare, Answer<bool> answer) override {
    declared_exchange = std::move(declare);
    give(answer, true);
  }
  void remove(const Login&, std::string, std::string, bool, Answer<void> answer) override {
    give(answer);
  }
  Result<void, PeerError> may_remove(const Login&, const std::string&,
                                     const std::string&) override {
    return {};
  }
  Result<void, PeerError> may_bind(const Login&, const std::string&, const BindingSpec&) override {
    return {};
  }
  std::vector<BindingInfo> bindings(const Scope&, const BindingEnds& ends) override {
    std::vector<BindingInfo> out = binding_list;
    std::erase_if(out, [&](const BindingInfo& b) {
      if (ends.source && *ends.source != b.source) return true;
      if (ends.routing_key && *ends.routing_key != b.routing_key) return true;
      return ends.destination && (*ends.destination != b.destination ||
                                  ends.destination_is_queue != b.destination_is_queue);
    });
    return out;
  }
  void bind(const Login&, std::string, BindingSpec binding, Answer<std::string> answer) override {
    bound = std::move(binding);
    give(answer, std::string("a/b"));
  }
  void unbind(const Login&, std::string, BindingSpec binding, Answer<void> answer) override {
    bound = std::move(binding);
    give(answer);
  }
  void publish(const Login&, PublishMessage message, Answer<bool> answer) override {
    published = std::move(message);
    give(answer, true);
  }
};

struct FakeQueueOperations : QueueOperations, virtual FakeState {
  std::vector<QueueInfo> list(const Scope& scope) override {
    std::vector<QueueInfo> out;
    for (const auto& q : queue_list) {
      if (scope.vhost.empty() || scope.vhost == q.vhost) out.push_back(q);
    }
    return out;
  }
  std::optional<QueueInfo> find(std::string_view vhost, std::string_view name) override {
    for (const auto& q : queue_list) {
      if (q.vhost == vhost && q.name == name) return q;
    }
    return std::nullopt;
  }
  void each(const Scope& scope, const std::function<void(const QueueSummary&)>& visit) override {
    for (const auto& q : queue_list) {
      if (!scope.vhost.empty() && scope.vhost != q.vhost) continue;
      visit({q.vhost, q.name, q.owner, q.policy, q.type, q.durable, q.exclusive, q.auto_delete,
             q.internal, q.retry_enabled, q.numbers, q.id, q.numbers[Figure::groups] > 0});
    }
  }
  void look_at(std::string, std::string name, std::function<void(QueueLook)> answer) override {
    QueueLook out;
    for (const auto& view : consumer_list) {
      if (view.queue == name) out.consumers.push_back(view.consumer);
    }
    out.head_timestamp_s = head_timestamp_s;
    answer(std::move(out));
  }
  void declare(const Login&, std::string, QueueDeclare declare, Answer<bool> answer) override {
    declared_queue = std::move(declare);
    give(answer, true);
  }
  void remove(const Login&, std::string, std::string name, bool, bool,
              Answer<RemovedMessages> answer, bool, uint64_t) override {
    deleted_queue = std::move(name);
    give(answer, RemovedMessages());
  }
  void purge(const Login&, std::string, std::string name, Answer<RemovedMessages> answer, bool,
             uint64_t) override {
    purged_queue = std::move(name);
    give(answer, RemovedMessages());
  }
  void may_take(const Login&, std::string, std::string, bool, Answer<void> answer) override {
    give(answer);
  }
  uint64_t room_in_trash(const QueueInfo&) override { return 0; }
  Dependents dependents(const std::string&, const std::string&, bool) override { return {}; }
  void get_messages(const Login&, std::string, std::string, uint32_t count, GetMode mode, uint64_t,
                    Answer<std::vector<GotMessage>> answer) override {
    got_count = count, got_mode = mode;
    give(answer, messages);
  }
};

struct FakeConnectionOperations : ConnectionOperations, virtual FakeState {
  std::vector<std::shared_ptr<const ConnectionFigures>> list(const Scope& scope) override {
    auto out = connection_list;
    std::erase_if(out,
                  [&](const auto& one) { return scope.user && *scope.user != one->info.user; });
    return out;
  }
  std::shared_ptr<const ConnectionFigures> find(ConnectionId id) override {
    for (const auto& one : connection_list) {
      if (one->info.id == id) return one;
    }
    return nullptr;
  }
  std::shared_ptr<const ConnectionFigures> find_named(std::string_view name) override {
    for (const auto& one : connection_list) {
      if (one->info.name == name) return one;
    }
    return nullptr;
  }
  bool close(std::string_view, std::string) override { return true; }
  void consumers(const Scope&, std::function<void(std::vector<ConsumerView>)> answer) override {
    answer(consumer_list);
  }
  void channel_consumers(ConnectionId id, uint16_t channel,
                         std::function<void(std::vector<ConsumerView>)> answer) override {
    std::vector<ConsumerView> out = consumer_list;
    std::erase_if(out, [&](const ConsumerView& view) {
      return view.consumer.connection != id || view.consumer.channel != channel;
    });
    answer(std::move(out));
  }
  void when_shards_caught_up(std::function<void()> then) override { then(); }
};

struct FakePolicyOperations : PolicyOperations, virtual FakeState {
  std::vector<PolicyInfo> list(const Scope&, bool) override { return policy_list; }
  std::optional<PolicyInfo> find(std::string_view, std::string_view name, bool) override {
    for (const auto& p : policy_list) {
      if (p.name == name) return p;
    }
    return std::nullopt;
  }
  Result<SettingsPreview, PeerError> preview(const Login&, PolicyInfo, bool, bool) override {
    return SettingsPreview();
  }
  SettingsPreview preview_removal(const std::string&, const std::string&, bool, bool) override {
    return {};
  }
  void put(PolicyInfo policy, bool, Answer<bool> answer) override {
    put_policy_info = std::move(policy);
    give(answer, true);
  }
  void remove(std::string, std::string, bool, Answer<void> answer) override { give(answer); }
};

struct FakeParameterOperations : ParameterOperations, virtual FakeState {
  Result<void, PeerError> check(ParameterInfo) override { return {}; }
  std::vector<ParameterInfo> list() override { return parameter_list; }
  std::optional<ParameterInfo> find(const std::string& component, const std::string& vhost,
                                    const std::string& name) override {
    for (const auto& p : parameter_list) {
      if (p.component == component && p.vhost == vhost && p.name == name) return p;
    }
    return std::nullopt;
  }
  void put(ParameterInfo parameter, Answer<bool> answer) override {
    parameter_list.push_back(std::move(parameter));
    give(answer, true);
  }
  void remove(std::string, std::string, std::string name, Answer<void> answer) override {
    std::erase_if(parameter_list, [&](const auto& p) { return p.name == name; });
    give(answer);
  }
};

struct FakeDefinitionOperations : DefinitionOperations, virtual FakeState {
  Result<std::string, PeerError> export_json(const std::string&) override {
    during_export();
    return Result<std::string, PeerError>(kAsValue, R"({"queues":[]})");
  }
  void import_json(const std::string&, std::string json, Answer<ImportReport> answer,
                   const std::optional<std::string>&, std::function<void(uint64_t)>) override {
    imported = std::move(json);
    give(answer, import_report);
  }
  Result<ImportPreview, PeerError> dry_run(const std::string&, const std::string&,
                                           const std::optional<std::string>&) override {
    ImportPreview preview;
    preview.json = R"({"skipped":[],"changes":[],"queues":[]})";
    return preview;
  }
};

struct FakeRetryOperations : RetryOperations, virtual FakeState {
  Result<RetryInfo, PeerError> settings(std::string_view, std::string_view) override {
    if (auto error = std::exchange(next_error, std::nullopt)) return *error;
    return retry_info;
  }
  void put_override(const Login&, std::string, std::string name,
                    std::optional<RetryOverride> changes, Answer<void> answer) override {
    overridden_queue = std::move(name);
    retry_info.changes = changes.value_or(RetryOverride());
    give(answer);
  }
  Result<SettingsPreview, PeerError> preview_override(
      const Login&, const std::string&, const std::string&,
      const std::optional<RetryOverride>&) override {
    return SettingsPreview();
  }
  void list_waiting(const Login&, std::string, std::string, WaitingQuery,
                    Answer<WaitingPage> answer) override {
    give(answer, {});
  }
  void act_on_waiting(const Login&, std::string, std::string, WaitingOrder,
                      Answer<WaitingOutcome> answer) override {
    give(answer, {});
  }
  void park(const Login&, std::string, std::string, std::vector<GivenMessage>,
            Answer<uint64_t> answer) override {
    give(answer, {});
  }
  void start_redrive(const Login&, std::string, std::string, RedriveRequest,
                     Answer<RedriveStarted> answer) override {
    give(answer, {});
  }
  std::vector<RedriveInfo> redrives() override { return {}; }
  std::optional<RedriveInfo> redrive(uint64_t) override { return std::nullopt; }
  void cancel_redrive(const Login&, uint64_t, Answer<void> answer) override { give(answer); }
};

struct FakeFailureOperations : FailureOperations, virtual FakeState {
  void causes(const Login&, std::string, std::string, Answer<CauseList> answer) override {
    answer(CauseList{cause_list, cause_problems});
  }
  void search(const Login&, std::string, SearchQuery, Answer<MessagePage> answer) override {
    answer(MessagePage{});
  }
  void act(const Login&, std::string, FailureOrder, Answer<FailureOutcome> answer) override {
    answer(FailureOutcome{});
  }
};

struct FakeRetryRuleOperations : RetryRuleOperations, virtual FakeState {
  std::vector<RetryRuleState> list(const std::string&) override { return {}; }
  std::optional<RetryRuleState> find(const std::string&, const std::string&) override {
    return std::nullopt;
  }
  Result<RetryRulePreview, PeerError> preview(const Login&, RetryRuleInfo rule) override {
    return RetryRulePreview{{rule}};
  }
  SettingsPreview losses_by_put(RetryRuleInfo) override { return {}; }
  SettingsPreview preview_removal(const std::string&, const std::string&) override { return {}; }
  Result<Protection, PeerError> plan_protection(const Login&, const ProtectRequest&) override {
    return Protection();
  }
  void put(const Login&, RetryRuleInfo, Answer<bool> answer) override { give(answer, true); }
  void remove(std::string, std::string, Answer<void> answer) override { give(answer); }
};

struct FakeLinkOperations : LinkOperations, virtual FakeState {
  std::vector<LinkStatus> list(const Scope& scope) override {
    std::vector<LinkStatus> found = link_list;
    std::erase_if(found, [&](const LinkStatus& link) {
      return (!scope.vhost.empty() && scope.vhost != link.vhost) ||
             (scope.user && rights_in(permission_list, {link.vhost, scope.user}).empty());
    });
    return found;
  }
  bool restart(LinkStatus::Kind, const std::string&, const std::string&) override { return false; }
  void set_paused(std::string, std::string, bool, Answer<void> answer) override { give(answer); }
  std::string held_warning(const Scope&) override { return ""; }
  void resume_held(std::string, Answer<uint64_t> answer) override { give(answer, uint64_t{0}); }
  std::optional<ParameterInfo> find_shovel(const std::string&, const std::string&,
                                           const std::optional<std::string>&) override {
    return std::nullopt;
  }
};

struct FakeScheduleOperations : ScheduleOperations {
  std::vector<ScheduleInfo> list(const Scope&, size_t) override { return {}; }
  std::optional<ScheduleInfo> find(const std::string&, const std::string&) override { return {}; }
  void put(ScheduleRequest, Answer<bool> answer) override { answer(PeerError::not_found("")); }
  void remove(std::string, std::string, Answer<void> answer) override { answer({}); }
  void set_paused(std::string, std::string, bool, Answer<void> answer) override { answer({}); }
  void run(std::string, std::string, Answer<ScheduleRun> answer) override {
    answer(PeerError::not_found(""));
  }
  TurnCounts turn_counts() override { return {}; }
};

/// Management on a FakeState, whose members a test uses directly.
struct FakeManagement : Management,
                        FakeUserOperations,
                        FakePermissionOperations,
                        FakeVhostOperations,
                        FakeNodeOperations,
                        FakeExchangeOperations,
                        FakeQueueOperations,
                        FakeConnectionOperations,
                        FakePolicyOperations,
                        FakeParameterOperations,
                        FakeDefinitionOperations,
                        FakeRetryOperations,
                        FakeFailureOperations,
                        FakeLinkOperations,
                        FakeRetryRuleOperations {
  FakeManagement() {
    const std::shared_ptr<FakeManagement> self(this, [](const FakeManagement*) {});
    users = self;
    permissions = self;
    vhosts = self;
    node = self;
    exchanges = self;
    queues = self;
    connections = self;
    policies = self;
    parameters = self;
    definitions = self;
    retries = self;
    failures = self;
    retry_rules = self;
    links = self;
    schedules = std::make_shared<FakeScheduleOperations>();
  }
};

inline QueueInfo make_queue(std::string vhost, std::string name, uint64_t ready = 0) {
  QueueInfo queue;
  queue.vhost = std::move(vhost);
  queue.name = std::move(name);
  queue.durable = true;
  queue.numbers.set(Figure::ready, ready);
  return queue;
}

}  // namespace tarry::http_test
