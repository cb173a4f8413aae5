#include "tarrymq/links/links.h"

#include <algorithm>
#include <future>
#include <map>
#include <tuple>

#include "links/link.h"
#include "tarrymq/queue/queue_handle.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace links {
namespace {

/// The vhost, the name of the shovel or the upstream, and the two queues of a federation link.
using Key = std::tuple<std::string, std::string, std::string, std::string>;

Key key_of(const WantedLink& link) {
  if (!link.queue) return {link.vhost, link.name, "", ""};
  return {link.vhost, link.name, link.queue->identity.name,
          link.definition->source.place.queue.value_or("")};
}

std::string id_of(const Key& key) {
  const auto& [vhost, name, here, there] = key;
  const size_t hash = std::hash<std::string>()(vhost + '\0' + name + '\0' + here + '\0' + there);
  return fmt::format("{:08x}", static_cast<uint32_t>(hash));
}

/// Keeps the set of links in step with what the broker wants, and gives each its ticks.
class Engine final : public Links {
 public:
  Engine(std::unique_ptr<EventLoop> loop, LinkHost& host, LinkOptions options)
      : loop_(std::move(loop)), shared_{*loop_, host, std::move(options)}, timer_(*loop_) {
    shared_.shares.set_size(shared_.options.memory_bytes / 2);
    shared_.large.set_size(shared_.options.memory_bytes / 2);
  }
  ~Engine() override { loop_->stop(); }

  void wake() override {
    if (!woken_.exchange(true)) loop_->post([this] { tick(); });
  }

  std::vector<LinkStatus> list() override {
    std::vector<LinkStatus> all;
    loop_->run_and_wait([&] {
      reconcile();
      all.reserve(links_.size());
      for (const auto& entry : links_) all.push_back(entry.second->status());
    });
    return all;
  }

  bool restart(LinkStatus::Kind kind, const std::string& vhost, const std::string& name) override {
    bool found = false;
    loop_->run_and_wait([&] {
      reconcile();
      for (const auto& entry : links_) {
        const LinkStatus status = entry.second->status();
        if (status.kind != kind || status.vhost != vhost ||
            name != (kind == LinkStatus::Kind::shovel ? status.name : status.id))
          continue;
        entry.second->restart();
        found = true;
      }
    });
    return found;
  }

  void begin_stop(int64_t patience_ms) override {
    loop_->post([this, patience_ms] {
      if (state_ == State::stopped) return;
      state_ = State::stopping;
      for (const auto& entry : links_) entry.second->retire(patience_ms);
      for (const auto& entry : leaving_) entry.second->retire(patience_ms);
      tick();
    });
  }

  void await_stop() override { has_stopped_.wait(); }

 private:
  enum class State : uint8_t { running, stopping, stopped };

  void tick() {
    constexpr int64_t kTickMs = 100, kStoppingTickMs = 5;
    constexpr int kStartsPerTick = 32;
    constexpr size_t kLingeringMax = 1000;
    woken_ = false;
    if (state_ == State::stopped) return;
    if (monotonic_ms() >= next_reconcile_ms_) reconcile();
    const int64_t now_ms = monotonic_ms();
    make_way(shared_.sockets.giving_way(now_ms));
    int starts = 0;
    for (const auto& entry : leaving_) {
      if (entry.second->tick(now_ms, starts < kStartsPerTick)) ++starts;
      const auto successor = entry.second->gone() ? links_.find(entry.first) : links_.end();
      if (successor != links_.end()) successor->second->take_over(*entry.second);
    }
    size_t lingering = 0;
    std::erase_if(leaving_, [&](const auto& entry) {
      const Link& link = *entry.second;
      return link.gone() || (state_ != State::running && shared_.runs.total() == 0) ||
             (link.lingers() && ++lingering > kLingeringMax && !link.is_running());
    });
    for (const auto& [key, link] : links_) {
      if (link->tick(now_ms, starts < kStartsPerTick && !has_predecessor(key))) ++starts;
    }
    if (state_ == State::running || shared_.runs.total() > 0)
      return timer_.set(state_ == State::running ? kTickMs : kStoppingTickMs, [this] { tick(); });
    state_ = State::stopped;
    stopped_.set_value();
  }

  /// One that lingers shares nothing with a new shovel of the same name.
  bool has_predecessor(const Key& key) const {
    const auto [first, end] = leaving_.equal_range(key);
    return std::any_of(first, end, [](const auto& entry) { return !entry.second->lingers(); });
  }

  /// Closes the last connected link of a vhost. The first ones get the free sockets.
  void make_way(const std::string& vhost) {
    if (vhost.empty()) return;
    const auto last = std::find_if(links_.rbegin(), links_.rend(), [&](const auto& entry) {
      return std::get<0>(entry.first) == vhost && entry.second->is_connected();
    });
    if (last != links_.rend()) last->second->give_way();
  }

  void reconcile() {
    // A policy for thousands of queues must not open as many connections that nobody uses. The
    // first few links of an upstream, or shovels on demand, show whether it can be reached.
    constexpr size_t kEagerLinks = 32;
    const uint64_t changes = shared_.host.link_changes();
    if (state_ != State::running || std::exchange(changes_, changes) == changes) return;
    const int64_t began_ms = monotonic_ms();
    std::map<Key, std::unique_ptr<Link>> kept;
    std::map<std::pair<std::string, std::string>, size_t> counts;
    for (WantedLink& wanted : shared_.host.wanted_links()) {
      Key key = key_of(wanted);
      if (kept.contains(key)) continue;
      auto old = links_.extract(key);
      const bool eager = (!wanted.queue && !wanted.definition->on_demand) ||
                         ++counts[{wanted.vhost, wanted.queue ? wanted.name : ""}] <= kEagerLinks;
      std::unique_ptr<Link>& link = kept[key];
      if (old && old.mapped()->follow(wanted)) {
        link = std::move(old.mapped());
      } else {
        if (old) old.mapped()->leave(&wanted);
        if (old) leaving_.insert(std::move(old));
        link = std::make_unique<Link>(shared_, std::move(wanted), id_of(key));
      }
      link->eager = eager;
    }
    for (const auto& [key, link] : links_) {
      link->leave(nullptr);
      if (!link->drains()) continue;
      for (const auto& entry : kept) entry.second->count_drained(*link);
    }
    leaving_.merge(links_);
    links_ = std::move(kept);
    // Queues that come and go must leave most of the time to the messages.
    next_reconcile_ms_ = began_ms + 10 * (monotonic_ms() - began_ms);
  }

  const std::unique_ptr<EventLoop> loop_;
  Shared shared_;
  LoopTimer timer_;
  std::map<Key, std::unique_ptr<Link>> links_;
  std::multimap<Key, std::unique_ptr<Link>> leaving_;  // Their successors wait for them.
  uint64_t changes_ = UINT64_MAX;
  int64_t next_reconcile_ms_ = 0;
  State state_ = State::running;
  std::atomic<bool> woken_{false};
  std::promise<void> stopped_;
  const std::future<void> has_stopped_ = stopped_.get_future();
};

}  // namespace
}  // namespace links

Result<std::unique_ptr<Links>, std::string> Links::start(LinkHost& host, LinkOptions options) {
  auto loop = EventLoop::start("links");
  if (!loop) return loop.error();
  return std::unique_ptr<Links>(
      std::make_unique<links::Engine>(std::move(*loop), host, std::move(options)));
}

}  // namespace tarry
