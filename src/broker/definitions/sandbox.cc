#include "broker/definitions/sandbox.h"

#include "broker/management/link_manager.h"
#include "broker/management/managers.h"
#include "broker/management/schedule_manager.h"
#include "broker/registry/registry_reader.h"
#include "broker/registry/schedules.h"
#include "tarrymq/queue/redrive.h"
#include "tarrymq/queue/stream.h"

namespace tarry {
namespace {

class ForgetfulStore final : public DefinitionStore {
 public:
  void write(DefinitionBatch, Task done) override { done(); }
  void write_and_wait(DefinitionBatch) override {}
  void if_out_of_room(Task) override {}
  std::vector<std::pair<std::string, std::string>> read_all() override { return {}; }
  std::optional<QueueId> next_queue_id() override { return QueueId{++last_id_}; }
  void when_queue_id(Task then) override { then(); }
  bool created() const override { return false; }

 private:
  uint64_t last_id_ = 0;
};

/// A queue that has only an identity. An import waits for no answer but that of feed().
class HollowQueue final : public QueueHandle {
 public:
  HollowQueue(QueueId queue_id, Shard& home, std::shared_ptr<const QueueProfile> profile)
      : QueueHandle(queue_id, home, std::move(profile)) {}

  void feed(FeedOrder, std::function<void(StreamOutcome)> done) override { done({}); }

  void publish(const PublishRequest&) override {}
  void settle(Outcome, std::span<const SettleRun>) override {}
  void settle_by_word(OwnWord) override {}
  void consume(ConsumeRequest, uint64_t) override {}
  void cancel(ConsumerId, Requester, uint64_t, bool) override {}
  void set_paused(ConsumerId, bool) override {}
  void set_channel_limited(ConsumerId, bool) override {}
  void grant(ConsumerId, uint32_t) override {}
  void get(bool, Requester, uint64_t, std::string_view) override {}
  void peek(Requester, uint64_t) override {}
  void stat(bool, Requester, uint64_t) override {}
  void purge(Requester, uint64_t, std::function<void(Purged)>, bool, uint64_t) override {}
  void sync(Requester, uint64_t) override {}
  void remove(bool, bool, Requester, uint64_t, bool, uint64_t) override {}
  void close_move(const Origin&) override {}
  void apply(QueueSettings) override {}
  void consumers(std::function<void(std::vector<ConsumerInfo>)>) override {}
  void look(std::function<void(QueueLook)>) override {}
  void redrive(RedriveOrder, std::shared_ptr<RedriveProgress>, RedriveEvents) override {}
  void go_redrive(uint64_t) override {}
  void cancel_redrive(uint64_t) override {}
  void dead_letter_done(uint64_t, DeadLetterResult) override {}
  bool finish_move(const Origin&, std::vector<QueueId>) override { return false; }
};

std::shared_ptr<QueueHandle> hollow_queue(Shard& shard, QueueId id, QueueIdentity identity) {
  auto profile = std::make_shared<QueueProfile>();
  profile->identity = std::move(identity);
  return std::make_shared<HollowQueue>(id, shard, std::move(profile));
}

void copy_queue(Core& core, Vhost& vhost, const QueueEntry& real) {
  auto entry = std::make_shared<QueueEntry>();
  const QueueId id = *core.next_queue_id(true);
  entry->handle = core.create_queue(id, real.identity(), {});
  static_cast<QueueInputs&>(*entry) = static_cast<const QueueInputs&>(real);
  entry->durable = real.durable;
  entry->exclusive_owner = real.exclusive_owner;
  if (real.own_flow) entry->changed_flow().exceptions = real.own_flow->exceptions;
  if (Exchange* exchange = vhost.find_exchange(real.identity().holds_for))
    exchange->set_holding_queue(id);
  vhost.add_queue(std::move(entry));
}

void copy_vhost(Core& core, RegistryReader& reader, const Vhost& real) {
  Vhost& vhost = *core.registry.add_vhost(real.name);
  vhost.about = real.about;
  reader.each(real.rights, [&](const auto& named) {
    vhost.rights.insert(named);
    core.registry.rights_changed(vhost, named.first);
  });
  reader.each(real.topic_rights, [&](const auto& named) {
    vhost.topic_rights.insert(named);
    core.registry.rights_changed(vhost, named.first);
  });
  reader.each(real.policies, [&](const auto& named) { vhost.policies.put(named.second); });
  reader.each(real.operator_policies,
              [&](const auto& named) { vhost.operator_policies.put(named.second); });
  reader.each(real.retry_rules, [&](const auto& named) { vhost.retry_rules.put(named.second); });
  reader.each(real.schedules, [&](const auto& named) {
    vhost.schedules[named.first] =
        std::make_shared<Schedule>(*named.second->spec, named.second->state);
  });
  reader.each(real.exchanges_by_name, [&](const auto& named) {
    if (vhost.find_exchange(named.first)) return;
    if (auto copy = Exchange::create(named.second->spec(), vhost.name))
      vhost.add_exchange(std::move(*copy));
  });
  reader.each_queue_by_name(real, "",
                            [&](const QueueEntry& queue) { copy_queue(core, vhost, queue); });
  for (const auto& named : vhost.exchanges_by_name) {
    const std::string& source = named.second->name();
    reader.each_binding(real, source, std::nullopt, [&](const Binding& binding) {
      BindingSpec spec;
      spec.source = source;
      spec.destination = binding.destination.name;
      spec.destination_is_queue = binding.destination.is_queue();
      spec.routing_key = binding.key;
      spec.arguments = binding.arguments;
      DefinitionBatch unused;
      (void)core.registry.bind(vhost, spec, unused);  // Its destination may be newer than the copy.
    });
    reader.count();
  }
}

void copy_registry(const Core& real, Core& core) {
  RegistryReader reader(real);
  reader.each(*real.registry.users,
              [&](const auto& named) { core.registry.users.changed().insert(named); });
  reader.each_vhost({}, [&](const Vhost& vhost) { copy_vhost(core, reader, vhost); });
  reader.each(*real.registry.parameters, [&](const auto& keyed) {
    if (keyed.second.component.empty() || core.registry.find_vhost(keyed.second.vhost))
      core.registry.parameters.changed().insert(keyed);
  });
}

/// The real broker may be in the middle of a sweep, and may have changed between two slices.
void apply_copied_rules(Vhost& vhost) {
  vhost.refresh_rule_targets();
  for (const auto& named : vhost.exchanges_by_name) Registry::refresh_policy(vhost, *named.second);
  for (const auto& [name, entry] : vhost.queues_by_name)
    Registry::refresh_rules(vhost, entry->identity(), *entry);
}

}  // namespace

Sandbox::Sandbox(const Core& real)
    : shard_(ShardId{}, real.clock),
      store_(std::make_unique<ForgetfulStore>()),
      core_(real, shard_, *store_, hollow_queue) {
  make_managers(core_, std::make_shared<LinkManager>(core_),
                std::make_shared<ScheduleManager>(core_), management_);
  copy_registry(real, core_);
  for (const auto& named : *core_.registry.vhosts) apply_copied_rules(*named.second);
  thread_.match_process();
}

ImportReport Sandbox::import(std::shared_ptr<Definitions> definitions) {
  ImportReport report;
  apply_definitions(core_, management_, std::move(definitions),
                    [&](Result<ImportReport, PeerError> result) {
                      report = std::move(*result);
                      shard_.stop();
                    });
  shard_.run();
  return report;
}

}  // namespace tarry
