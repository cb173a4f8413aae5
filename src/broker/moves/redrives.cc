#include "broker/moves/redrives.h"

#include <algorithm>
#include <shared_mutex>

#include "broker/audit_port.h"
#include "broker/auth/access.h"
#include "broker/core.h"
#include "broker/moves/desk.h"
#include "broker/stored/definition_codec.h"
#include "broker/wording.h"
#include "tarrymq/broker/redrive_words.h"
#include "tarrymq/runtime/fair_share.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

constexpr size_t kEndedMax = 100;  // that are still shown
constexpr const char* kRunning = "running";

const char* state_name(RedriveEnd end) {
  switch (end) {
    case RedriveEnd::completed:
      return "completed";
    case RedriveEnd::stopped:
      return "stopped";
    case RedriveEnd::cancelled:
      return "cancelled";
  }
  return "";
}

RedriveOrder order_of(uint64_t id, const RedriveRequest& request) {
  RedriveOrder order;
  order.id = id;
  order.target = request.target;
  order.limit = request.limit;
  order.rate = request.rate;
  order.filter = request.filter;
  order.reset_budget = request.reset_budget;
  order.dry_run = request.dry_run;
  order.replay = request.replay.value_or(ReplayRange());
  return order;
}

bool copy_to_same_place(const RedriveRequest& a, const RedriveRequest& b) {
  return a.replay && b.replay && a.target == b.target && a.replay->exchange == b.replay->exchange;
}

}  // namespace

RedriveOwner::RedriveOwner(const Core& core, const Login& login, const RedriveInfo& info)
    : login_(login), at_start_(held_now(core, info)) {}

bool RedriveOwner::has_lost_a_right(const Core& core, const RedriveInfo& info) const {
  const Held now = held_now(core, info);
  return (at_start_.reads && !now.reads) || (at_start_.writes && !now.writes) ||
         (at_start_.letter_pattern && now.letter_pattern != at_start_.letter_pattern);
}

RedriveOwner::Held RedriveOwner::held_now(const Core& core, const RedriveInfo& info) const {
  const std::shared_lock lock(core.registry.mutex);
  const auto vhost = core.registry.find_vhost(info.vhost);
  if (!vhost) return {};
  const auto rights = vhost->rights.find(login_.user);
  if (rights == vhost->rights.end()) return {};
  const RedriveRequest& request = info.request;
  const std::string exchange = request.replay ? request.replay->exchange.value_or("") : "";
  Held held{.reads = check_right(*vhost, &login_, Right::read, "queue", info.queue).has_value(),
            .writes = (request.replay || !request.target.empty()) &&
                      check_right(*vhost, &login_, Right::write, "exchange", exchange)};
  if (vhost->rule_targets.contains(info.queue) || vhost->override_sources.contains(info.queue))
    held.letter_pattern = rights->second.info.read;
  return held;
}

RedriveInfo Redrives::shown(const Entry& entry) {
  RedriveInfo info = entry.info;
  if (info.state != kRunning) return info;
  const auto read = [](const std::atomic<uint64_t>& figure) {
    return figure.load(std::memory_order_relaxed);
  };
  info.matched = entry.plan ? entry.plan->matched : read(entry.progress->matched);
  info.moved = read(entry.progress->moved);
  info.skipped = read(entry.progress->skipped);
  info.failed = read(entry.progress->failed);
  return info;
}

void Redrives::store(const Entry& entry, Task then) {
  RedriveInfo info = entry.info;
  // After a restart, only the plan and the filter's terms would choose the messages.
  const auto& reader = info.request.filter.reader;
  if (info.state == kRunning && reader && (!entry.plan || reader->was_refused)) {
    info.state = state_name(RedriveEnd::stopped);
    info.reason = "the broker was restarted; repeat the redrive to move the rest";
    info.finished_ms = info.started_ms;
  }
  DefinitionBatch batch;
  batch.puts.emplace_back(definition::redrive_key(info.id),
                          definition::redrive_value({info, entry.queue, entry.plan}));
  std::unique_lock lock(core_.registry.mutex);
  core_.commit(lock, std::move(batch), std::move(then));
}

// -- The start

Result<void, std::string> Redrives::restore(const std::string& id_text, const FieldTable& table) {
  const auto stored = definition::redrive_from(id_text, table);
  if (!stored) return stored.error();
  const RedriveInfo& info = stored->info;
  std::lock_guard lock(mutex_);
  last_id_ = std::max(last_id_, info.id);
  (info.state == kRunning ? running_ : ended_).insert(info.id);
  entries_[info.id] = {info, stored->queue, stored->plan, {}};
  return {};
}

void Redrives::resume() {
  std::vector<std::pair<uint64_t, std::pair<std::string, QueueId>>> running;
  {
    std::lock_guard lock(mutex_);
    for (const auto& [id, entry] : entries_) {
      if (entry.info.state == kRunning) running.push_back({id, {entry.info.vhost, entry.queue}});
    }
  }
  for (const auto& [id, where] : running) {
    std::shared_ptr<QueueHandle> handle;
    {
      std::shared_lock lock(core_.registry.mutex);
      auto vhost = core_.registry.find_vhost(where.first);
      if (vhost) handle = core_.open_by_id(*vhost, where.second);
    }
    if (handle)
      run(id, std::move(handle));
    else
      ended(id, state_name(RedriveEnd::stopped), "the queue was deleted");
  }
}

// -- Running

void Redrives::start(const Login& login, std::shared_ptr<QueueHandle> queue, RedriveRequest request,
                     Answer<RedriveStarted> answer) {
  if (request.replay) {
    const uint64_t now_ms = core_.clock.system_now().floor_ms();
    for (StreamPoint* point : {&request.replay->from, &request.replay->to}) {
      if (point->kind == StreamPoint::Kind::age)
        *point = {StreamPoint::Kind::time, now_ms - std::min(point->value, now_ms)};
    }
  }
  if (request.dry_run) return count(std::move(queue), std::move(request), std::move(answer));
  Entry entry;
  entry.info.vhost = queue->identity.vhost;
  entry.info.queue = queue->identity.name;
  entry.info.request = std::move(request);
  entry.info.state = kRunning;
  entry.info.started_ms = core_.clock.system_now().floor_ms();
  entry.queue = queue->id;
  entry.handle = queue;
  if (!login.token && !login.unrestricted) entry.owner.emplace(core_, login, entry.info);
  entry.by = login;
  const uint32_t patience_ms = entry.info.request.patience_ms;
  if (patience_ms > 0) entry.awaited = answer;
  std::unique_lock lock(mutex_);
  const auto obstacle = obstacle_to(entry);
  if (!obstacle) {
    running_.insert(entry.info.id = ++last_id_);
    entries_[entry.info.id] = entry;
  }
  lock.unlock();
  if (obstacle) return answer(*obstacle);
  store(entry, [this, id = entry.info.id, queue, patience_ms, answer = std::move(answer)] {
    run(id, queue);
    if (patience_ms == 0) return answer(RedriveStarted{id});
    core_.shards[0]->post([this, id, patience_ms] {
      core_.desks[0]->run_later(patience_ms, [this, id] { lose_patience(id); });
    });
  });
}

/// A message leaves its queue only once, but two replays would both copy it.
std::optional<PeerError> Redrives::obstacle_to(const Entry& entry) const {
  size_t others = 0;
  for (const uint64_t id : running_) {
    const Entry& other = entries_.at(id);
    if (other.queue != entry.queue) continue;
    const bool repeats = copy_to_same_place(other.info.request, entry.info.request);
    if (!repeats && ++others < core_.options.redrives_per_queue_max) continue;
    return PeerError::soft(
        409,
        (repeats ? "replay " + std::to_string(id) : std::to_string(others) + " redrives") + " of " +
            queue_named(entry.info.queue, entry.info.vhost) +
            (repeats ? " is still copying to the same target; wait for it to finish or cancel it"
                     : " run already; wait for one to finish or cancel one"));
  }
  return std::nullopt;
}

void Redrives::lose_patience(uint64_t id) {
  std::unique_lock lock(mutex_);
  const auto entry = entries_.find(id);
  const auto answer = entry == entries_.end() ? nullptr : std::exchange(entry->second.awaited, {});
  lock.unlock();
  if (answer) answer(RedriveStarted{id});
}

void Redrives::count(std::shared_ptr<QueueHandle> queue, RedriveRequest request,
                     Answer<RedriveStarted> answer) {
  auto progress = std::make_shared<RedriveProgress>();
  auto targets = std::make_shared<RedriveTargets>();
  RedriveEvents events;
  events.planned = [](const RedrivePlan&) {};
  events.counted = [targets](RedriveTargets found) { *targets = std::move(found); };
  events.ended = [this, progress, targets, source = std::weak_ptr(queue),
                  vhost = queue->identity.vhost,
                  answer = std::move(answer)](RedriveEnd end, const std::string& reason) {
    if (end != RedriveEnd::completed) {
      const auto handle = source.lock();
      // A deleted queue is gone only when it has filled its trash.
      const bool deleted = !handle || handle->gone() || handle->figures()[Figure::deleted_ms] != 0;
      return answer(deleted ? PeerError::not_found(reason) : PeerError::soft(506, reason));
    }
    RedriveStarted counted{0, progress->matched.load(), {}, {}};
    if (reason != "dry run") counted.reason = reason;
    {
      std::shared_lock lock(core_.registry.mutex);
      for (const auto& [name, count] : *targets) {
        if (!core_.registry.find_queue(vhost, name)) counted.missing[name] = count;
      }
    }
    answer(std::move(counted));
  };
  queue->redrive(order_of(0, request), progress, std::move(events));
}

void Redrives::run(uint64_t id, std::shared_ptr<QueueHandle> queue) {
  RedriveOrder order;
  std::shared_ptr<RedriveProgress> progress;
  bool cancelled = false;
  {
    std::lock_guard lock(mutex_);
    Entry& entry = entries_.at(id);
    if (entry.info.state != kRunning) return;
    entry.handle = queue;
    order = order_of(id, entry.info.request);
    order.plan = entry.plan;
    progress = entry.progress;
    cancelled = ending_.contains(id);
  }
  RedriveEvents events;
  events.planned = [this, id](RedrivePlan plan) { planned(id, std::move(plan)); };
  events.ended = [this, id](RedriveEnd end, std::string reason) {
    ended(id, state_name(end), std::move(reason));
  };
  queue->redrive(std::move(order), std::move(progress), std::move(events));
  if (cancelled) queue->cancel_redrive(id);
}

void Redrives::planned(uint64_t id, RedrivePlan plan) {
  Entry copy;
  {
    std::lock_guard lock(mutex_);
    Entry& entry = entries_.at(id);
    entry.plan = std::move(plan);
    copy = entry;
  }
  store(copy, [handle = copy.handle, id] {
    if (auto queue = handle.lock()) queue->go_redrive(id);
  });
}

void Redrives::ended(uint64_t id, const std::string& state, std::string reason) {
  Entry copy;
  {
    std::lock_guard lock(mutex_);
    Entry& entry = entries_.at(id);
    entry.info = shown(entry);
    entry.info.state = state;
    running_.erase(id);
    ended_.insert(id);
    ending_.try_emplace(id);
    // The queue's reason begins with the state, and does not know who has asked.
    if (!entry.why_cancelled.empty() && reason.starts_with(state))
      reason.replace(0, state.size(), entry.why_cancelled);
    entry.info.reason = std::move(reason);
    entry.info.finished_ms = core_.clock.system_now().floor_ms();
    copy = entry;
    entry.awaited = nullptr;
  }
  // Nobody may be waiting for it, such as for a shovel that runs as a redrive.
  const bool is_undone = state == state_name(RedriveEnd::stopped) || copy.info.failed > 0;
  log_for("broker")->log(is_undone ? LogLevel::warn : LogLevel::info,
                         "{} {} of {} {}: {} of {} moved: {}",
                         copy.info.request.replay ? "replay" : "redrive", id,
                         queue_named(copy.info.queue, copy.info.vhost), state, copy.info.moved,
                         copy.info.matched, copy.info.reason);
  if (!has_moved_all(copy.info) || (!copy.awaited && copy.info.matched > 0))
    core_.audit->note_end(copy.by, copy.info);
  store(copy, [this, id, answer = copy.awaited] {
    end_stored(id);
    if (answer) answer(RedriveStarted{.id = id, .has_ended = true});
  });
  forget_old();
}

void Redrives::end_stored(uint64_t id) {
  std::unique_lock lock(mutex_);
  std::vector<Task> waiting = std::move(ending_[id]);
  ending_.erase(id);
  lock.unlock();
  for (Task& then : waiting) then();
}

/// The newest ones stay in any case, because somebody may be waiting for their result.
void Redrives::forget_old() {
  DefinitionBatch batch;
  {
    const std::shared_lock vhosts(core_.registry.mutex);
    std::lock_guard lock(mutex_);
    if (ended_.size() <= kEndedMax) return;
    std::vector<uint64_t> kept(ended_.begin(), ended_.end());
    const std::vector<uint64_t> older(kept.begin(), kept.end() - kEndedMax);
    const auto vhost_of = [this](uint64_t id) {
      const std::string& vhost = entries_.at(id).info.vhost;
      return core_.registry.find_vhost(vhost) ? std::string_view(vhost) : kDeletedVhosts;
    };
    keep_fairly(kept, kEndedMax, vhost_of, std::greater());
    for (const uint64_t id : older) {
      if (std::ranges::count(kept, id) > 0) continue;
      batch.erases.push_back(definition::redrive_key(id));
      ended_.erase(id);
      entries_.erase(id);
    }
  }
  if (batch.empty()) return;
  std::unique_lock lock(core_.registry.mutex);
  core_.commit(lock, std::move(batch));
}

void Redrives::edit_ended(const std::function<bool(RedriveInfo&)>& edit) {
  std::vector<Entry> changed;
  {
    const std::lock_guard lock(mutex_);
    for (const uint64_t id : ended_) {
      if (Entry& entry = entries_.at(id); edit(entry.info)) changed.push_back(entry);
    }
  }
  for (const Entry& entry : changed) store(entry, [] {});
}

// -- Looking and cancelling

std::vector<RedriveInfo> Redrives::list() const {
  std::lock_guard lock(mutex_);
  std::vector<RedriveInfo> out;
  for (const auto& [id, entry] : entries_) out.push_back(shown(entry));
  return out;
}

std::optional<RedriveInfo> Redrives::find(uint64_t id) const {
  std::lock_guard lock(mutex_);
  auto it = entries_.find(id);
  if (it == entries_.end()) return std::nullopt;
  return shown(it->second);
}

void Redrives::cancel(uint64_t id, std::string why, Task then) {
  std::unique_lock lock(mutex_);
  const auto it = entries_.find(id);
  const bool running = it != entries_.end() && it->second.info.state == kRunning;
  if (!running && !ending_.contains(id)) {
    lock.unlock();
    return then();
  }
  ending_[id].push_back(std::move(then));
  if (running) it->second.why_cancelled = std::move(why);
  const auto handle = running ? it->second.handle.lock() : nullptr;
  lock.unlock();
  if (handle) handle->cancel_redrive(id);
}

void Redrives::follow_rights(const std::string& user) {
  std::vector<std::pair<RedriveOwner, RedriveInfo>> owned;
  {
    const std::lock_guard lock(mutex_);
    for (const uint64_t id : running_) {
      const Entry& entry = entries_.at(id);
      if (entry.owner && entry.owner->user() == user) owned.emplace_back(*entry.owner, entry.info);
    }
  }
  if (owned.empty()) return;
  core_.shards[0]->post([this, owned = std::move(owned)] {
    for (const auto& [owner, info] : owned) {
      if (owner.has_lost_a_right(core_, info))
        cancel(info.id, "user '" + owner.user() + "' has lost a right that it needs", [] {});
    }
  });
}

}  // namespace tarry
