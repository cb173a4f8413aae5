#include "broker/registry/in_force.h"

#include <algorithm>
#include <atomic>
#include <memory>

#include "tarrymq/runtime/shard.h"

namespace tarry {
namespace {

/// The first two tasks may run in borrowed turns, which read no sockets, and the third in a turn
/// that polled its sockets too early. The next turn reads them and sends the results to other
/// shards at its end. The fourth post therefore runs after all of that.
constexpr int kOwnPosts = 4;

void wait_turns(Shard& shard, int posts_left, Task then) {
  shard.post([&shard, posts_left, then = std::make_unique<Task>(std::move(then))] {
    posts_left > 0 ? wait_turns(shard, posts_left - 1, std::move(*then)) : (*then)();
  });
}

/// A shard that is at rest has nothing to catch up on, and waking it would cost more than most
/// requests do.
void wait_for_others(Core& core, int own_posts, std::function<void()> work) {
  struct Round {
    std::atomic<size_t> left{1};
    std::function<void()> work;
  };
  const auto round = std::make_shared<Round>();
  round->work = std::move(work);
  const auto arrive = [round, first = core.shards[0]] {
    if (--round->left == 0) first->post(std::move(round->work));
  };
  for (Shard* shard : core.shards) {
    if (shard == Shard::current() || shard->is_at_rest()) continue;
    ++round->left;
    wait_turns(*shard, own_posts, arrive);
  }
  arrive();
}

/// A calling shard comes first, because the others do not get its mail until its turn ends.
void start_round(Core& core, int own_posts, std::function<void()> work) {
  Shard* here = Shard::current();
  if (here == nullptr) return wait_for_others(core, own_posts, std::move(work));
  wait_turns(*here, std::max(own_posts, 1), [&core, own_posts, work = std::move(work)]() mutable {
    wait_for_others(core, own_posts, std::move(work));
  });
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
