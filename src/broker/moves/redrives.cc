#include "broker/moves/redrives.h"

#include <algorithm>
#include <array>
#include <shared_mutex>

#include "broker/core.h"
#include "broker/stored/definition_codec.h"
#include "broker/stored/formats.h"
#include "broker/success.h"
#include "broker/wording.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

constexpr size_t kEndedMax = 100;  // that are still shown
constexpr const char* kRunning = "running";
constexpr std::array<std::string_view, 4> kFirstFilterKeys{"reason", "queue", "header", "value"};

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

std::string stored_text(const FieldTable& table, std::string_view name) {
  const FieldValue* value = table.find(name);
  return value && value->text() ? *value->text() : std::string();
}

uint64_t stored_number(const FieldTable& table, std::string_view name) {
  const FieldValue* value = table.find(name);
  return value ? static_cast<uint64_t>(std::max<int64_t>(value->integer().value_or(0), 0)) : 0;
}

/// The other keys of a filter came with storage format 7, and are in the table "filter".
bool has_own_field(std::string_view key) { return std::ranges::count(kFirstFilterKeys, key) > 0; }

Result<MessageFilter, std::string> stored_filter(const FieldTable& table) {
  FilterTerms terms;
  if (const FieldValue* more = table.find("filter"); more && more->table()) {
    for (const auto& [key, value] : more->table()->entries)
      terms.emplace_back(key, value.text() ? *value.text() : std::string());
  }
  auto filter = MessageFilter::parse(terms);
  if (!filter) return filter;
  // Earlier releases stored "" for a condition that was not set, and had no limit of length.
  const auto read = [&](const char* name, std::optional<std::string>& out) {
    if (std::string text = stored_text(table, name); !text.empty()) out = std::move(text);
  };
  read("reason_filter", filter->reason);
  read("queue_filter", filter->queue);
  read("header_filter", filter->header);
  if (table.find("value_filter")) filter->value = stored_text(table, "value_filter");
  return filter;
}

FieldValue replay_value(const ReplayRange& replay) {
  FieldTable t;
  t.set("from", FieldValue::text(replay.from.text()));
  t.set("to", FieldValue::text(replay.to.text()));
  if (replay.exchange) t.set("exchange", FieldValue::text(*replay.exchange));
  if (replay.routing_key) t.set("routing_key", FieldValue::text(*replay.routing_key));
  return FieldValue::table(std::move(t));
}

ReplayRange stored_replay(const FieldTable& table) {
  ReplayRange replay;
  replay.from = StreamPoint::parse(stored_text(table, "from")).value_or(replay.from);
  replay.to = StreamPoint::parse(stored_text(table, "to")).value_or(replay.to);
  if (table.find("exchange")) replay.exchange = stored_text(table, "exchange");
  if (table.find("routing_key")) replay.routing_key = stored_text(table, "routing_key");
  return replay;
}

FieldTable to_table(const RedriveInfo& info, QueueId queue,
                    const std::optional<RedrivePlan>& plan) {
  FieldTable t;
  const auto number = [&](const char* name, uint64_t value) {
    t.set(name, FieldValue::int64(static_cast<int64_t>(value)));
  };
  const RedriveRequest& request = info.request;
  t.set("vhost", FieldValue::text(info.vhost));
  t.set("queue", FieldValue::text(info.queue));
  number("queue_id", queue.value);
  t.set("target", FieldValue::text(request.target));
  if (request.limit) number("limit", *request.limit);
  if (request.rate) t.set("rate", FieldValue{'d', *request.rate});
  FieldTable more;
  for (auto& [key, value] : request.filter.terms()) {
    if (has_own_field(key)) {
      t.set(key + "_filter", FieldValue::text(std::move(value)));
    } else {
      more.entries.emplace_back(key, FieldValue::text(std::move(value)));
    }
  }
  std::string reason = info.reason;
  if (!more.entries.empty() && info.state == kRunning) {
    t.set("filter", FieldValue::table(std::move(more)));
  } else if (!more.entries.empty()) {
    // An older release would refuse to start for as long as the redrive is listed.
    reason += "; the filter had more conditions, which are in the audit record";
  }
  const bool is_ended_replay = request.replay && info.state != kRunning;
  if (is_ended_replay) {
    const auto& exchange = request.replay->exchange;
    reason += "; it was a replay" + (exchange ? " to exchange '" + *exchange + "'" : "") +
              ", whose range is in the audit record";
  } else if (request.replay) {
    t.set("replay", replay_value(*request.replay));
  }
  t.set("reset_budget", FieldValue::boolean(request.reset_budget));
  if (plan && !is_ended_replay) t.set("plan", FieldValue::text(plan->text()));
  t.set("state", FieldValue::text(info.state));
  t.set("reason", FieldValue::text(std::move(reason)));
  number("started_ms", info.started_ms);
  number("finished_ms", info.finished_ms);
  number("matched", info.matched);
  number("moved", info.moved);
  number("skipped", info.skipped);
  number("failed", info.failed);
  return t;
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
  order.discard = request.discard;
  order.replay = request.replay.value_or(ReplayRange());
  return order;
}

}  // namespace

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
  DefinitionBatch batch;
  batch.puts.emplace_back(definition::redrive_key(entry.info.id),
                          definition::redrive_value({entry.info, entry.queue, entry.plan}));
  std::unique_lock lock(core_.registry.mutex);
  core_.commit(lock, std::move(batch), std::move(then));
}

// -- The start

std::string definition::redrive_value(const StoredRedrive& redrive) {
  return redrive_value(to_table(redrive.info, redrive.queue, redrive.plan));
}

Result<definition::StoredRedrive, std::string> definition::redrive_from(const std::string& id_text,
                                                                        const FieldTable& table) {
  StoredRedrive entry;
  RedriveInfo& info = entry.info;
  if (id_text.empty() || id_text.find_first_not_of("0123456789") != std::string::npos ||
      id_text.size() > 18) {
    return "the redrive '" + id_text + "' has an id that is not a number";
  }
  info.id = std::stoull(id_text);
  info.vhost = stored_text(table, "vhost");
  info.queue = stored_text(table, "queue");
  entry.queue = QueueId{stored_number(table, "queue_id")};
  info.request.target = stored_text(table, "target");
  if (table.find("limit")) info.request.limit = stored_number(table, "limit");
  if (const FieldValue* rate = table.find("rate"); rate && rate->type == 'd')
    info.request.rate = std::get<double>(rate->value);
  auto filter = stored_filter(table);
  if (!filter)
    return "the redrive " + id_text + " has a filter that cannot be read: " + filter.error();
  info.request.filter = std::move(*filter);
  if (const FieldValue* reset = table.find("reset_budget"))
    info.request.reset_budget = reset->boolean().value_or(true);
  if (const FieldValue* replay = table.find("replay"))
    info.request.replay = stored_replay(*replay->table());
  if (table.find("plan")) {
    entry.plan = RedrivePlan::parse(stored_text(table, "plan"));
    if (!entry.plan) return "the redrive " + id_text + " has a plan that cannot be read";
  }
  info.state = stored_text(table, "state");
  info.reason = stored_text(table, "reason");
  info.started_ms = stored_number(table, "started_ms");
  info.finished_ms = stored_number(table, "finished_ms");
  info.matched = stored_number(table, "matched");
  info.moved = stored_number(table, "moved");
  info.skipped = stored_number(table, "skipped");
  info.failed = stored_number(table, "failed");
  return entry;
}

Result<void, std::string> Redrives::restore(const std::string& id_text, const FieldTable& table) {
  const auto stored = definition::redrive_from(id_text, table);
  if (!stored) return stored.error();
  const RedriveInfo& info = stored->info;
  std::lock_guard lock(mutex_);
  last_id_ = std::max(last_id_, info.id);
  if (info.state == kRunning)
    running_[stored->queue] = info.id;
  else
    ended_.insert(info.id);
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

void Redrives::start(std::shared_ptr<QueueHandle> queue, RedriveRequest request,
                     Answer<RedriveStarted> answer) {
  if (request.replay) {
    const uint64_t now_ms = core_.clock.system_now().floor_ms();
    for (StreamPoint* point : {&request.replay->from, &request.replay->to}) {
      if (point->kind == StreamPoint::Kind::age)
        *point = {StreamPoint::Kind::time, now_ms - std::min(point->value, now_ms)};
    }
  }
  if (request.dry_run || request.discard)
    return count(std::move(queue), std::move(request), std::move(answer));
  const auto is_first = [](const auto& term) { return has_own_field(term.first); };
  if (!std::ranges::all_of(request.filter.terms(), is_first)) {
    if (auto allowed = check_format(core_, kRedriveFilterFormat, "redrives with such a filter");
        !allowed)
      return answer(allowed.error());
  }
  if (std::ranges::count(request.filter.states, MessageState::dropped) > 0) {
    if (auto allowed = check_format(core_, kTrashFormat, "dropped messages"); !allowed)
      return answer(allowed.error());
  }
  Entry entry;
  entry.info.vhost = queue->identity.vhost;
  entry.info.queue = queue->identity.name;
  entry.info.request = std::move(request);
  entry.info.state = kRunning;
  entry.info.started_ms = core_.clock.system_now().floor_ms();
  entry.queue = queue->id;
  entry.handle = queue;
  uint64_t other_id = 0;
  {
    std::lock_guard lock(mutex_);
    const auto [running, is_new] = running_.try_emplace(queue->id, last_id_ + 1);
    if (is_new) {
      entry.info.id = ++last_id_;
      entries_[entry.info.id] = entry;
    } else {
      other_id = running->second;
    }
  }
  if (other_id != 0) {
    return answer(
        PeerError::soft(409, "redrive " + std::to_string(other_id) + " of " +
                                 queue_named(queue->identity.name, queue->identity.vhost) +
                                 " is still running; wait for it to finish or cancel it"));
  }
  const uint64_t id = entry.info.id;
  store(entry, [this, id, queue, answer = std::move(answer)] {
    run(id, queue);
    answer(RedriveStarted{id, 0});
  });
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
      const bool deleted = !handle || handle->gone();
      return answer(deleted ? PeerError::not_found(reason) : PeerError::soft(506, reason));
    }
    RedriveStarted counted{0, progress->matched.load(), {}, {}};
    if (counted.matched == 0) counted.reason = reason;
    {
      std::shared_lock lock(core_.registry.mutex);
      const auto found = core_.registry.find_vhost(vhost);
      for (const auto& [name, count] : *targets) {
        if (!found || !found->find_queue(name)) counted.missing[name] = count;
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
    if (const auto running = running_.find(entry.queue);
        running != running_.end() && running->second == id)
      running_.erase(running);
    ended_.insert(id);
    ending_.try_emplace(id);
    entry.info.reason = std::move(reason);
    entry.info.finished_ms = core_.clock.system_now().floor_ms();
    copy = entry;
  }
  log_for("broker")->info("redrive {} of {} {}: {} of {} moved: {}", id,
                          queue_named(copy.info.queue, copy.info.vhost), state, copy.info.moved,
                          copy.info.matched, copy.info.reason);
  store(copy, [this, id] { end_stored(id); });
  forget_old();
}

void Redrives::end_stored(uint64_t id) {
  std::unique_lock lock(mutex_);
  std::vector<Task> waiting = std::move(ending_[id]);
  ending_.erase(id);
  lock.unlock();
  for (Task& then : waiting) then();
}

void Redrives::forget_old() {
  DefinitionBatch batch;
  {
    std::lock_guard lock(mutex_);
    while (ended_.size() > kEndedMax) {
      const uint64_t oldest = ended_.extract(ended_.begin()).value();
      batch.erases.push_back(definition::redrive_key(oldest));
      entries_.erase(oldest);
    }
  }
  if (batch.empty()) return;
  std::unique_lock lock(core_.registry.mutex);
  core_.commit(lock, std::move(batch));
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

void Redrives::cancel(uint64_t id, Task then) {
  std::unique_lock lock(mutex_);
  const auto it = entries_.find(id);
  const bool running = it != entries_.end() && it->second.info.state == kRunning;
  if (!running && !ending_.contains(id)) {
    lock.unlock();
    return then();
  }
  ending_[id].push_back(std::move(then));
  const auto handle = running ? it->second.handle.lock() : nullptr;
  lock.unlock();
  if (handle) handle->cancel_redrive(id);
}

}  // namespace tarry
