#include <algorithm>
#include <mutex>
#include <set>

#include "broker/management/managers.h"
#include "broker/registry/in_force.h"
#include "broker/registry/registry_reader.h"
#include "tarrymq/broker/management/connections.h"
#include "tarrymq/oauth/grant.h"

namespace tarry {
namespace {

using ConsumedQueues = std::vector<std::shared_ptr<QueueHandle>>;

/// Asks queues for their consumers, a few hundred at a time, so that no shard gets a long turn.
class ConsumerCensus : public std::enable_shared_from_this<ConsumerCensus> {
 public:
  using Keep = std::function<bool(const ConsumerInfo&)>;

  /// Without `keep` the answer has all consumers.
  static void start(Core& core, ConsumedQueues queues, Keep keep,
                    std::function<void(std::vector<ConsumerView>)> answer) {
    if (queues.empty()) return answer({});
    const auto census = std::make_shared<ConsumerCensus>(core, std::move(queues));
    census->keep_ = std::move(keep);
    census->answer_ = std::move(answer);
    if (!census->keep_) census->reserve();
    census->ask_later();
  }

  ConsumerCensus(Core& core, ConsumedQueues queues) : core_(core), left_(std::move(queues)) {}

 private:
  static constexpr uint64_t kConsumersPerRound = 512;

  /// The result should not grow on a shard, where moving it would take long.
  void reserve() {
    uint64_t expected = 0;
    for (const auto& queue : left_) expected += queue->figures()[Figure::consumers];
    found_.reserve(expected + expected / 8);
  }

  void ask_later() {
    after_mail(core_, [self = shared_from_this()] { self->ask_some(); });
  }

  void ask_some() {
    ConsumedQueues round;
    for (uint64_t consumers = 0; consumers < kConsumersPerRound && !left_.empty();) {
      consumers += 1 + left_.back()->figures()[Figure::consumers];
      round.push_back(std::move(left_.back()));
      left_.pop_back();
    }
    unanswered_ = round.size();
    for (const auto& queue : round) {
      queue->consumers([self = shared_from_this(), queue](std::vector<ConsumerInfo> consumers) {
        self->take(*queue, std::move(consumers));
      });
    }
  }

  void take(const QueueHandle& queue, std::vector<ConsumerInfo> consumers) {
    const QueueIdentity& its = queue.identity;
    const uint64_t timeout_ms = queue.figures().consumer_timeout_ms;
    std::unique_lock lock(mutex_);
    for (ConsumerInfo& consumer : consumers) {
      if (!keep_ || keep_(consumer))
        found_.push_back({its.vhost, its.name, std::move(consumer), timeout_ms});
    }
    if (--unanswered_ > 0) return;
    lock.unlock();
    if (left_.empty()) return answer_(std::move(found_));
    ask_later();
  }

  Core& core_;
  ConsumedQueues left_;
  Keep keep_;
  std::function<void(std::vector<ConsumerView>)> answer_;
  std::mutex mutex_;  // guards what follows while a round is under way
  size_t unanswered_ = 0;
  std::vector<ConsumerView> found_;
};

class ConnectionManager final : public ConnectionOperations {
 public:
  explicit ConnectionManager(Core& core) : core_(core) {}

  std::vector<std::shared_ptr<const ConnectionFigures>> list(const Scope& scope) override {
    const ConnectionList& open = core_.connections;
    if (!scope.user) return scope.vhost.empty() ? open.all() : open.of_vhost(scope.vhost);
    auto own = open.of_user(*scope.user);
    std::erase_if(own, [&](const auto& one) {
      return (!scope.vhost.empty() && one->info.vhost != scope.vhost) ||
             (!scope.by_name_alone && one->info.subject != subject_of(scope.token.get()));
    });
    return own;
  }

  std::shared_ptr<const ConnectionFigures> find(ConnectionId id) override {
    return core_.connections.find(id);
  }

  std::shared_ptr<const ConnectionFigures> find_named(std::string_view name) override {
    const auto found = core_.connections.named(name);
    return found.empty() ? nullptr : found.front();
  }

  bool close(std::string_view name, std::string reason) override {
    bool found = false;
    for (const auto& connection : core_.connections.named(name))
      found = core_.connections.close(connection->info.id, 320, reason) || found;
    return found;
  }

  void consumers(const Scope& scope,
                 std::function<void(std::vector<ConsumerView>)> answer) override {
    std::set<std::string> vhosts;
    if (!scope.user) {
      vhosts.insert(scope.vhost);
    } else {
      for (const auto& connection : list(scope)) vhosts.insert(connection->info.vhost);
    }
    const auto read = [&](RegistryReader& reader, ConsumedQueues& out) {
      for (const std::string& name : vhosts) {
        reader.each_vhost({name}, [&](const Vhost& vhost) {
          reader.each_queue(vhost, {.figures = true}, [&](const QueueIndex::Item& queue) {
            if ((*queue.figures)[Figure::consumers] > 0) out.push_back(queue.entry->handle);
          });
        });
        reader.count();
      }
    };
    ConsumerCensus::start(core_, gather<std::shared_ptr<QueueHandle>>(core_, read), {},
                          std::move(answer));
  }

  void channel_consumers(ConnectionId connection, uint16_t channel,
                         std::function<void(std::vector<ConsumerView>)> answer) override {
    const auto on_channel = [connection, channel](const ConsumerInfo& consumer) {
      return consumer.connection == connection && consumer.channel == channel;
    };
    core_.connections.consumed_queues(
        connection, channel, [this, on_channel, answer = std::move(answer)](ConsumedQueues queues) {
          std::sort(queues.begin(), queues.end());
          queues.erase(std::unique(queues.begin(), queues.end()), queues.end());
          ConsumerCensus::start(core_, std::move(queues), on_channel, answer);
        });
  }

  void when_shards_caught_up(std::function<void()> then) override {
    after_effects(core_, std::move(then));
  }

 private:
  Core& core_;
};

}  // namespace

std::shared_ptr<ConnectionOperations> make_connection_manager(Core& core) {
  return std::make_shared<ConnectionManager>(core);
}

}  // namespace tarry
