#include "broker/registry/in_force.h"

#include <atomic>
#include <memory>

#include "tarrymq/runtime/shard.h"

namespace tarry {
namespace {

/// The first task, and the one that it posts, may run in a turn that polled its sockets too early.
/// The next turn reads the sockets and sends the results to other shards at its end. The third
/// post therefore runs after all of that.
constexpr int kOwnPosts = 3;

struct ShardRound {
  std::atomic<size_t> shards_left{0};
  Shard* first = nullptr;
  std::function<void()> work;
};

void wait_turns(Shard& shard, int posts_left, const std::shared_ptr<ShardRound>& round) {
  shard.post([&shard, posts_left, round] {
    if (posts_left > 0) return wait_turns(shard, posts_left - 1, round);
    if (--round->shards_left == 0) round->first->post(std::move(round->work));
  });
}

void start_round(Core& core, int own_posts, std::function<void()> work) {
  const auto round = std::make_shared<ShardRound>();
  round->shards_left = core.shards.size();
  round->first = core.shards[0];
  round->work = std::move(work);
  for (Shard* shard : core.shards) wait_turns(*shard, own_posts, round);
}

}  // namespace

void after_mail(Core& core, std::function<void()> work) { start_round(core, 0, std::move(work)); }

void after_what_was_sent(Core& core, std::function<void()> work) {
  start_round(core, kOwnPosts, std::move(work));
}

void after_effects(Core& core, std::function<void()> work) {
  after_what_was_sent(core, [&core, work = std::move(work)]() mutable {
    core.connections.when_closes_are_done(
        [&core, then = std::move(work)]() mutable { after_what_was_sent(core, std::move(then)); });
  });
}

void when_stored(Core& core, std::string_view key, Task then) {
  if (core.stored(key) == Stored::yes) return then();
  core.when_durable(std::move(then));
}

}  // namespace tarry
