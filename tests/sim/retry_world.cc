#include "sim/retry_world.h"

#include "sim/sim_topology.h"
#include "tarrymq/broker/management/retry_rules.h"
#include "tarrymq/runtime/shard.h"

namespace tarry::sim {

RetryWorld::RetryWorld(uint64_t seed, bool verbose)
    : SimWorld(seed, verbose), model_(draw_queues(random_)) {
  draw_machine();
  clients_world_ = std::make_unique<ClientsWorld>(
      ClientsWorld{model_,
                   random_,
                   next_number_,
                   [this](const std::string& line) { trace(line); },
                   {},
                   {kWork, kSplit, kPlain, kFleeting},
                   kChurned,
                   false,
                   kSplit,
                   false,
                   false,
                   false,
                   [this](size_t queue) { return declare_arguments(model_.queues()[queue]); }});
  for (size_t i = 0; i < model_.queues().size(); ++i) {
    if (model_.queues()[i].published) clients_world_->published.push_back(i);
  }
}

void RetryWorld::set_up(bool first) {
  constexpr size_t kSeats = 9;
  declare(first);
  if (first) quiesce();
  seats_.resize(kSeats);
  for (size_t i = 0; i < kSeats; ++i) seat(i, draw_role(i));
}

void RetryWorld::on(Event event) {
  switch (event) {
    case Event::started:
      // A redrive that had ended may not have said so durably, and goes on.
      if (model_.ever_redriven(kDeadA)) model_.redrive_sent(kDeadA);
      return;
    case Event::stepped:
      look_at_redrive();
      if (disk_is_well()) clients_world_->disk_trouble = false;
      for (size_t i = 0; i < seats_.size(); ++i) {
        if (client(i).over() && client(i).link().ended()) seat(i, draw_role(i));
      }
      return;
    case Event::disk_spoilt:
      clients_world_->disk_trouble = true;
      model_.disk_trouble(true);
      for (size_t i = 0; i < seats_.size(); ++i) {
        if (client(i).role() == Role::transactor) client(i).link().cut();
      }
      return;
    case Event::disk_mended:
      return model_.disk_trouble(false);
    case Event::crashing:
      for (size_t i = 0; i < seats_.size(); ++i) client(i).on_crash();
      return;
    case Event::going_down:
      ++boot_;
      redrive_asked_ = false;
      return;
    case Event::crashed:
      return model_.crashed();
    case Event::lost_power:
      return;
    case Event::stopped:
      return model_.restarted();
    case Event::finished:
      for (const std::string& fault : model_.faults()) report_.fault(fault);
      report_.count("deliveries", model_.deliveries());
      report_.count("retries", model_.retries());
      report_.count("dead letters", model_.deaths());
  }
}

void RetryWorld::after_turn(size_t shard) {
  if (turned_.set(shard).count() < shard_count_) return;
  turned_.reset();
  model_.shards_have_turned();
}

void RetryWorld::at_rest() {
  check_quiet();
  model_.checkpoint(clock_.wall_now().floor_ms());
}

void RetryWorld::leave_all() {
  clients_world_->all_leave = true;
  SimWorld::leave_all();
  clients_world_->all_leave = false;
  if (!fs_.crashed()) model_.checkpoint(clock_.wall_now().floor_ms());
}

/// By the broker's inner face, as a client would: answers come while the pump runs. All, or what a
/// restart has taken.
void RetryWorld::declare(bool all) {
  auto login = std::make_shared<Login>(Login{"guest"});
  auto vhost = broker_->access().open_vhost(*login, "/");
  if (!vhost) return model_.fault("no vhost");
  Actor actor{login.get(), ConnectionId{1}, {&broker_->queue_shard(0), ConnectionId{1}}};
  auto answers = std::make_shared<size_t>(0);
  auto answered = [answers, login](auto result) { *answers += result ? 1 : 0; };
  size_t wanted = 0;
  run_as_shard(*shards_[0], [&] {
    for (const char* name : {"both", "graves"}) {
      if (!all) break;
      ++wanted;
      ExchangeDeclare d;
      d.name = name, d.type = "fanout", d.durable = true;
      (*vhost)->declare_exchange(actor, d, answered);
    }
    for (size_t i = 0; i < model_.queues().size(); ++i) {
      const QueueSpec& spec = model_.queues()[i];
      if (all && spec.by_rule) {
        ++wanted;
        broker_->management().retry_rules->put({}, retry_rule_for(spec), answered);
      }
      if (i == kChurned || (!all && !spec.transient)) continue;
      ++wanted;
      QueueDeclare d;
      d.name = spec.name, d.durable = !spec.transient;
      d.arguments = *FieldTable::decode(as_bytes(declare_arguments(spec)));
      (*vhost)->declare_queue(actor, d, answered);
    }
  });
  for (int i = 0; i < 200 && *answers < wanted; ++i)
    pump_once(true);  // the first queue waits for ids to be reserved
  run_as_shard(*shards_[0], [&] {
    for (auto [source, queue] : {std::pair<const char*, size_t>{"both", kWork},
                                 {"both", kSplit},
                                 {"both", kPlain},
                                 {"both", kFleeting},
                                 {"graves", kDeadA},
                                 {"graves", kDeadB}}) {
      if (!all && !model_.queues()[queue].transient) continue;
      ++wanted;
      BindingSpec b;
      b.source = source, b.destination = model_.queues()[queue].name;
      (*vhost)->bind(actor, b, answered);
    }
  });
  for (int i = 0; i < 200 && (all || *answers < wanted); ++i) pump_once(true);
  if (*answers != wanted)
    model_.fault("declared " + std::to_string(*answers) + " of " + std::to_string(wanted));
  if (all) model_.delete_sent(kChurned);
}

Role RetryWorld::draw_role(size_t index) {
  static const Role kRoles[] = {Role::publisher, Role::publisher,  Role::consumer, Role::consumer,
                                Role::consumer,  Role::transactor, Role::getter,   Role::churner};
  if (index < 8) return kRoles[index];
  return random_.one_in(3) ? Role::admin : random_.one_in(2) ? Role::consumer : Role::publisher;
}

void RetryWorld::seat(size_t index, Role role) {
  size_t home = random_.below(shard_count_);
  size_t window = role != Role::drainer && random_.one_in(3) ? random_.between(400, 6000) : 1 << 20;
  auto made = std::make_unique<SimClient>(*clients_world_, next_serial_++, role);
  trace("seat " + std::to_string(index) + ": " + role_name(role) + " " +
        std::to_string(made->serial()));
  auto link =
      std::make_shared<SimLink>(*broker_, home, *shards_[home], session_, window, made->ends());
  made->open(std::move(link));
  seats_[index] = std::move(made);
}

void RetryWorld::check_quiet() {
  for (size_t i = 0; i < seats_.size(); ++i) {
    if (client(i).over()) continue;
    if (client(i).unconfirmed() > 0) {
      model_.fault(std::to_string(client(i).unconfirmed()) + " publishes are never confirmed to " +
                   std::to_string(client(i).serial()));
    }
    if (client(i).waiting())
      model_.fault("an answer never comes to " + std::to_string(client(i).serial()));
  }
}

void RetryWorld::drain() {
  leave_all();
  if (failed()) return;
  // To the last instant that something waits for, and not beyond it: what is due must be there.
  uint64_t now = clock_.wall_now().floor_ms(), last = model_.last_due_ms(),
           longest = model_.longest_postponement_ms();
  last = std::max(last, now + model_.longest_unseen_wait_ms());
  if (last > now) advance(last - now + 1);
  quiesce();
  trace("drain");
  Login login{"guest"};
  if (auto vhost = broker_->access().open_vhost(login, "/")) {
    clients_world_->churned_there = (*vhost)->find_queue(model_.queues()[kChurned].name) != nullptr;
  }
  model_.begin_drain();
  seats_.clear();
  seats_.resize(1);
  seat(0, Role::drainer);
  quiesce();
  if (!failed()) model_.check_end(clock_.wall_now().floor_ms(), false);
  // But where the queue was full: that waits for one more period, and for another.
  for (int i = 0; i < 10 && longest > 0 && !failed(); ++i) {
    advance(longest);
    quiesce();
  }
  if (failed()) return;
  model_.check_end(clock_.wall_now().floor_ms(), true);
  check_quiet();
}

}  // namespace tarry::sim
