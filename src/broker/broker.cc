#include "tarrymq/broker/broker.h"

#include <atomic>
#include <chrono>

#include "broker/auth/access.h"
#include "broker/core.h"
#include "broker/definitions/definitions.h"
#include "broker/management/link_manager.h"
#include "broker/management/managers.h"
#include "broker/management/schedule_manager.h"
#include "broker/moves/redrives.h"
#include "broker/stored/recovery.h"
#include "tarrymq/broker/management/connections.h"
#include "tarrymq/broker/management/definitions.h"
#include "tarrymq/broker/management/exchanges.h"
#include "tarrymq/broker/management/node.h"
#include "tarrymq/broker/management/parameters.h"
#include "tarrymq/broker/management/permissions.h"
#include "tarrymq/broker/management/policies.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/broker/management/records.h"
#include "tarrymq/broker/management/retries.h"
#include "tarrymq/broker/management/retry_rules.h"
#include "tarrymq/broker/management/users.h"
#include "tarrymq/broker/management/vhosts.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/shard.h"
#include "tarrymq/storage/copy_mark.h"
#include "tarrymq/storage/store.h"
#include "tarrymq/storage/store_shard.h"
#include "tarrymq/storage/wipe.h"

namespace tarry {
namespace {

using std::chrono::milliseconds;

class BrokerImpl final : public Broker {
 public:
  BrokerImpl(BrokerOptions options, Store& store, const Clock& clock, std::vector<Shard*> shards)
      : core_(std::move(options), store, clock, std::move(shards)), access_(core_) {
    make_managers(core_, links_, schedules_, management_);
  }

  ~BrokerImpl() override { core_.store.on_disk_alarm({}); }

  Result<void, std::string> start() override {
    auto recovered = recover_broker(core_);
    if (!recovered) return recovered;
    core_.registry.mutex.set_required(true);
    replace_unchosen_password(core_);
    {
      std::shared_lock lock(core_.registry.mutex);
      for (const auto& [name, user] : *core_.registry.users) core_.open_logins.note(core_, user);
    }
    core_.audit->flush();
    if (is_copy(core_.store)) links_->hold_all();
    // Whatever follows from the mark has been handed to the definitions or the logs by now.
    if (is_copy(core_.store)) flush([this] { clear_copy_mark(core_.store); });
    core_.redrives->resume();
    resume_wipe(core_.store);
    core_.definitions.when_queue_id([] {});  // reserved ahead of the first declaration
    core_.store.on_disk_alarm([this](bool on, const std::string& why) { disk_alarm(on, why); });
    if (core_.store.disk_alarm()) disk_alarm(true, core_.store.disk_alarm_reason());
    return {};
  }

  void start_links(LinkOptions options) override {
    links_->start(std::move(options));
    schedules_->start();
  }
  void stop_links(int64_t patience_ms) override {
    links_->begin_stop(patience_ms);
    schedules_->begin_stop(patience_ms);
  }
  void await_links() override {
    schedules_->await_stop();
    links_->await_stop();
  }
  void close_connections() override;
  bool stop() override;
  void flush(std::function<void()> done) override;
  void when_stored(std::function<void()> done) override;

  size_t shard_count() const override { return core_.shards.size(); }
  QueueShard& queue_shard(size_t index) override { return *core_.queue_shards[index]; }
  AccessPort& access() override { return access_; }
  ConnectionList& connections() override { return core_.connections; }
  Management& management() override { return management_; }
  void import_definitions(std::shared_ptr<Definitions> definitions,
                          Answer<ImportReport> answer) override {
    definitions->is_at_start = true;
    // The file may have got further links since the copy was made.
    for (auto& link : definitions->links) {
      if (link.value.link && link.value.component != kUpstreamSet)
        link.value.link->held = is_copy(core_.store);
    }
    for (auto& schedule : definitions->schedules) schedule.value.held = is_copy(core_.store);
    apply_definitions(core_, management_, std::move(definitions), std::move(answer));
  }
  void warn_of_logins() override;

 private:
  void flush_shards(const std::function<void()>& done);
  void disk_alarm(bool on, const std::string& why);

  Core core_;
  Access access_;
  const std::shared_ptr<LinkManager> links_ = std::make_shared<LinkManager>(core_);
  const std::shared_ptr<ScheduleManager> schedules_ = std::make_shared<ScheduleManager>(core_);
  Management management_;
};

void BrokerImpl::warn_of_logins() {
  const std::string& name = core_.options.default_user;
  if (!name.empty() && name != kGuest && !management_.users->find(name)) {
    log_for("broker")->warn(
        "default_user '{}' does not exist, because the broker creates it only in an empty data "
        "directory; create it with tarrymqctl add_user",
        name);
  }
  core_.open_logins.announce();
}

void BrokerImpl::disk_alarm(bool on, const std::string& why) {
  if (on)
    log_for("broker")->warn("disk alarm: publishers are blocked: {}", why);
  else
    log_for("broker")->info("disk alarm is over");
  core_.connections.set_blocked(on, "low on disk");
  if (on) management_.records->had_disk_alarm = true;
  if (!on) core_.shards[0]->post([this] { core_.audit->flush(); });
}

void BrokerImpl::close_connections() {
  if (core_.connections.size() == 0) return;
  core_.connections.close_all(320, "broker forced connection closure with reason 'shutdown'");
  auto patience = std::chrono::steady_clock::now() + milliseconds(core_.options.goodbye_timeout_ms);
  core_.signal.wait_until(patience, [this] { return core_.connections.size() == 0; });
  // A connection that is committing closes when it has finished, which gives the signal.
  core_.signal.wait_until(patience + milliseconds(core_.options.stop_timeout_ms),
                          [this] { return core_.connections.commits == 0; });
  if (size_t left = core_.connections.size())
    log_for("broker")->warn("{} connections did not close in time", left);
}

/// The first pass lets the settlements of the closed connections reach the queues of other shards.
void BrokerImpl::flush(std::function<void()> done) {
  core_.audit->flush();  // The passes do not end in a cluster that cannot confirm.
  flush_shards([this, done = std::move(done)] { flush_shards(done); });
}

void BrokerImpl::flush_shards(const std::function<void()>& done) {
  auto left = std::make_shared<std::atomic<size_t>>(core_.shards.size());
  for (size_t i = 0; i < core_.shards.size(); ++i) {
    core_.shards[i]->post([this, i, left, done] {
      core_.queue_shards[i]->flush([this, left, done] {
        if (--*left > 0) return;
        core_.audit->flush();
        core_.when_durable(done);
      });
    });
  }
}

void BrokerImpl::when_stored(std::function<void()> done) {
  auto left = std::make_shared<std::atomic<size_t>>(core_.shards.size());
  for (size_t i = 0; i < core_.shards.size(); ++i) {
    core_.shards[i]->post([this, i, left, done] {
      core_.queue_shards[i]->store().when_durable([left, done] {
        if (--*left == 0) done();
      });
    });
  }
}

bool BrokerImpl::stop() {
  close_connections();
  auto deadline = std::chrono::steady_clock::now() + milliseconds(core_.options.stop_timeout_ms);
  // Outlives this call, since an answer may come after the deadline.
  struct Flush {
    Signal signal;
    std::atomic<bool> done = false;
  };
  auto state = std::make_shared<Flush>();
  flush([state] { state->signal.notify_after([&] { state->done = true; }); });
  bool all = state->signal.wait_until(deadline, [&] { return state->done.load(); });
  all = core_.wait_for_writes(deadline) && all;
  core_.stop_timed_out = !all;
  if (!all) log_for("broker")->error("the shutdown timed out before all data was written to disk");
  return all;
}

}  // namespace

Result<std::unique_ptr<Broker>, std::string> Broker::open(BrokerOptions options, Store& store,
                                                          const Clock& clock,
                                                          std::vector<Shard*> shards) {
  if (shards.empty()) return std::string("a broker needs at least one shard");
  return std::unique_ptr<Broker>(
      std::make_unique<BrokerImpl>(std::move(options), store, clock, std::move(shards)));
}

}  // namespace tarry
