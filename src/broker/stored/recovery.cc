#include "broker/stored/recovery.h"

#include <algorithm>
#include <latch>
#include <map>
#include <memory>
#include <new>
#include <set>

#include "broker/auth/access.h"
#include "broker/moves/desk.h"
#include "broker/moves/redrives.h"
#include "broker/moves/trashes.h"
#include "broker/registry/removal.h"
#include "broker/registry/schedules.h"
#include "broker/stored/definition_codec.h"
#include "broker/stored/hidden_parameters.h"
#include "broker/stored/migrate.h"
#include "broker/stored/stored_patterns.h"
#include "broker/stored/stored_trashes.h"
#include "broker/stored/stream_places.h"
#include "broker/stored/thread_heap.h"
#include "broker/vhost/declare.h"
#include "broker/vhost/feeds.h"
#include "broker/vhost/holding.h"
#include "broker/vhost/misspelt_arguments.h"
#include "broker/wording.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/shard.h"
#include "tarrymq/storage/copy_mark.h"
#include "tarrymq/storage/replication.h"
#include "tarrymq/storage/store.h"
#include "tarrymq/storage/store_shard.h"
#include "tarrymq/storage/wipe.h"

namespace tarry {
namespace {

using definition::Kind;
using definition::object_from;
using definition::StoredQueue;

constexpr std::string_view kQueueKeyPrefix("queue\0", 6);

using RawDefinition = std::pair<std::string, std::string>;  // its key and its value

struct StoredDefinition {
  std::vector<std::string> parts;
  FieldTable table;
  std::string key;
};

/// A queue to be brought back.
struct Returning {
  Vhost* vhost = nullptr;
  QueueId id;
  std::unique_ptr<QueueIdentity> identity;  // The queue takes it when it is opened.
  std::shared_ptr<QueueEntry> entry;  // The vhost takes it.
  bool has_changed = false;           // Its definition has to be written again.
};

class Recovery {
 public:
  explicit Recovery(Core& core) : core_(core) {}

  Result<void, std::string> run() {
    auto everything = core_.definitions.read_all();
    const auto listed = core_.store.queue_directories();
    if (!listed)
      return "cannot read " + core_.store.options().data_dir +
             "/queues: " + listed.error().message();
    const std::vector<QueueId>& directories = directories_ = *listed;
    if (everything.empty()) {
      if (!directories.empty()) {
        return "the definitions are empty, but the data of " + std::to_string(directories.size()) +
               " queues exists; refusing to start an empty broker on existing data";
      }
      if (std::string refusal = decide(); !refusal.empty()) return refusal;
      make_first_definitions(core_);
      return {};
    }
    cleanup_ = migrate(everything);
    // Queues come last, because they need their vhosts and policies.
    std::vector<const RawDefinition*> queues;
    for (const RawDefinition& one : everything) {
      if (one.first.starts_with(kQueueKeyPrefix)) {
        queues.push_back(&one);
      } else if (auto read = sort_in(one); !read) {
        return read;
      }
    }
    if (auto made = make_names(); !made) return made;
    if (auto made = make_queues(queues); !made) return made;
    queues = decltype(queues)();  // The queues need the memory of their raw definitions.
    everything = decltype(everything)();
    find_rest_of_deleted_vhosts();
    for (const Returning& r : returning_) trashes_.note_queue(r.id, *r.identity);
    for (const StoredDefinition& s : stored_[Kind::trash]) trashes_.add(s.parts, s.table);
    for (const QueueId id : trashes_.erase_replaced(cleanup_)) erase_trash(id);
    for (const Returning& r : returning_) places_.note_queue(r.id, *r.identity, *r.entry);
    places_.erase_unused(*core_.redrives, cleanup_);
    for (const Returning& r : returning_)
      keep_hidden_parameters(core_, r.id, *r.identity, *r.entry);
    for (const auto& trash : trashes_.all()) keep_hidden_parameters_of_trash(core_, trash.id);
    erase_unused_hidden_parameters(core_, cleanup_);
    const bool went_back = is_copy(core_.store) || core_.options.after_recovery;
    if (went_back) places_.leave_out_lost_offsets(core_.clock.system_now(), cleanup_);
    bring_queues_back();
    if (!refusal_.empty()) return refusal_;
    // No follower may get the data without the new ends. A full disk must not hold up the start.
    if (went_back && is_replicated(core_.store) && !core_.store.disk_alarm())
      core_.definitions.write_and_wait({});
    clear_directories();
    remove_unused_exchanges();
    feed_queues();
    return {};
  }

 private:
  /// Says why the start cannot go on; "" if it can. Any thread.
  std::string obstacle() const;
  /// Lets the store change files from here on, or says why the start is refused.
  std::string decide();
  Result<void, std::string> sort_in(const RawDefinition& raw);
  Result<void, std::string> make_names();
  Result<void, std::string> make_retry_rules();
  Result<void, std::string> make_queues(const std::vector<const RawDefinition*>& queues);
  /// Returns "" or an error. It leaves a definition to sort_in(), and `r` empty, if that cannot be
  /// decoded or its vhost is gone. Any thread.
  std::string make_queue(const RawDefinition& raw, Returning& r) const;
  void on_each_shard(const std::function<void(size_t)>& work) const;
  void find_rest_of_deleted_vhosts();
  void erase_trash(QueueId id);
  void bring_queues_back();
  /// The three steps of it: on that shard, then once, then on that shard.
  void open_queues_of(size_t shard, std::vector<std::pair<Origin, QueueId>>& origins);
  void make_queues_known(const std::vector<std::vector<std::pair<Origin, QueueId>>>& origins);
  void add_queues();
  void make_bindings();
  void remove_unused_exchanges();
  void feed_queues();
  /// On that shard.
  void finish_moves_from(size_t shard) const;
  void clear_directories();

  Core& core_;
  std::string refusal_;  // set before the third step
  std::map<Kind, std::vector<StoredDefinition>> stored_;
  std::vector<Returning> returning_;
  std::map<std::pair<std::string, std::string>, GroupExceptions> exceptions_;  // by vhost and queue
  std::vector<QueueId> directories_;                                           // in ascending order
  std::set<uint64_t> tombstones_;
  StoredTrashes trashes_{core_, directories_};
  StoredPlaces places_;
  /// The vhosts and names of the exchanges that had bindings to deleted destinations.
  std::set<std::pair<std::string, std::string>> unbound_;
  DefinitionBatch cleanup_;  // It stores the migration, and finishes interrupted deletions.
  std::map<Origin, std::vector<QueueId>> holders_;
  std::unordered_map<QueueId, std::shared_ptr<QueueHandle>> handles_;
};

std::string Recovery::obstacle() const {
  if (core_.options.interrupted && core_.options.interrupted()) return "the start was interrupted";
  const std::string unopened = core_.store.unopened_log();
  return unopened.empty() ? "" : "refusing to start, and no file was changed: " + unopened;
}

std::string Recovery::decide() {
  const std::string found = obstacle();
  return found.empty() ? core_.store.begin_writing() : found;
}

Result<void, std::string> Recovery::sort_in(const RawDefinition& raw) {
  const auto& [key, value] = raw;
  auto decoded = definition::decode(key, value);
  if (!decoded) {
    return "refusing to start: " + core_.store.options().data_dir +
           "/definitions-and-index: " + decoded.error();
  }
  auto& [parsed, table] = *decoded;
  if (parsed.kind == Kind::tombstone) {
    tombstones_.insert(std::stoull(parsed.parts[0]));
    return {};
  }
  if (parsed.kind == Kind::stream_place) {
    places_.add(QueueId{std::stoull(parsed.parts[0])},
                object_from<StreamPlace>(parsed.parts, table));
    return {};
  }
  if (parsed.kind == Kind::priority_lanes) core_.has_priority_lanes = true;
  if (restore_hidden_parameter(core_, key, parsed, table)) return {};
  stored_[parsed.kind].push_back({std::move(parsed.parts), std::move(table), key});
  return {};
}

Result<void, std::string> Recovery::make_names() {
  Registry& registry = core_.registry;
  for (const StoredDefinition& s : stored_[Kind::vhost]) {
    VhostInfo& about = registry.add_vhost(s.parts[0])->about;
    about = object_from<VhostInfo>(s.parts, s.table);
    if (about.default_queue_type.empty())
      about.default_queue_type = core_.options.default_queue_type;
  }
  for (const StoredDefinition& s : stored_[Kind::user])
    registry.users.changed()[s.parts[0]] = object_from<UserInfo>(s.parts, s.table);
  for (const auto& [name, user] : *registry.users)
    core_.slow_hashes.note_user(user.hashing_algorithm, user.password_hash);
  for (const StoredDefinition& s : stored_[Kind::parameter]) {
    registry.parameters.changed()[{s.parts[0], s.parts[1], s.parts[2]}] =
        object_from<ParameterInfo>(s.parts, s.table);
  }
  for (const StoredDefinition& s : stored_[Kind::permission]) {
    auto vhost = registry.find_vhost(s.parts[0]);
    if (!vhost) continue;
    auto info = object_from<PermissionInfo>(s.parts, s.table);
    const auto compile = [&](const std::string& right, const std::string& text) {
      return or_nothing(Pattern::compile_permission(text, Pattern::Source::stored),
                        named("the " + right + " permission of user", info.user, info.vhost));
    };
    vhost->rights[info.user] = Rights{info, compile("configure", info.configure),
                                      compile("write", info.write), compile("read", info.read)};
    registry.rights_changed(*vhost, info.user);
  }
  for (const StoredDefinition& s : stored_[Kind::topic_permission]) {
    auto vhost = registry.find_vhost(s.parts[0]);
    if (!vhost) continue;
    const auto info = object_from<TopicPermissionInfo>(s.parts, s.table);
    const auto compile = [&](const std::string& right, const std::string& text) {
      return or_nothing(
          Pattern::compile_permission(topic_expression(text, info), Pattern::Source::stored),
          "the topic " + right + " permission of user '" + info.user + "' for " +
              named("exchange", info.exchange, info.vhost));
    };
    vhost->topic_rights[s.parts[1]].insert_or_assign(
        s.parts[2], TopicRights{.info = info,
                                .write = compile("write", info.write),
                                .read = compile("read", info.read)});
    registry.rights_changed(*vhost, s.parts[1]);
  }
  for (bool operators : {false, true}) {
    for (const StoredDefinition& s : stored_[operators ? Kind::operator_policy : Kind::policy]) {
      auto vhost = registry.find_vhost(s.parts[0]);
      if (!vhost) continue;
      const auto info = object_from<PolicyInfo>(s.parts, s.table);
      auto policy = check_policy(info, operators, true);
      keep_if_invalid_pattern(policy, info, operators ? "operator policy" : "policy");
      if (!policy)
        return "policy '" + s.parts[1] + "' in vhost '" + s.parts[0] + "': " + policy.error().text;
      (operators ? vhost->operator_policies : vhost->policies).put(*policy);
    }
  }
  if (auto made = make_retry_rules(); !made) return made;
  for (const StoredDefinition& s : stored_[Kind::exchange]) {
    auto vhost = registry.find_vhost(s.parts[0]);
    if (!vhost) continue;
    auto d = object_from<ExchangeDeclare>(s.parts, s.table);
    auto type = exchange_type_of(d.type);
    if (!type) return "exchange '" + d.name + "' has the unknown type '" + d.type + "'";
    auto exchange = Exchange::create(
        {d.name, *type, true, d.auto_delete, d.internal, std::move(d.arguments)}, vhost->name);
    if (!exchange) return "exchange '" + d.name + "': " + exchange.error().text;
    vhost->add_exchange(std::move(*exchange));
  }
  for (StoredDefinition& s : stored_[Kind::schedule])
    restore_schedule(registry, object_from<ScheduleSpec>(s.parts, std::exchange(s.table, {})));
  for (const StoredDefinition& s : stored_[Kind::schedule_state]) {
    if (const auto schedule = schedule_in(registry, s.parts[0], s.parts[1]))
      schedule->set_state(object_from<ScheduleState>(s.parts, s.table));
  }
  for (const StoredDefinition& s : stored_[Kind::redrive]) {
    if (auto restored = core_.redrives->restore(s.parts[0], s.table); !restored) return restored;
  }
  return {};
}

Result<void, std::string> Recovery::make_retry_rules() {
  for (const StoredDefinition& s : stored_[Kind::retry_rule]) {
    auto vhost = core_.registry.find_vhost(s.parts[0]);
    if (!vhost) continue;
    const auto info = object_from<RetryRuleInfo>(s.parts, s.table);
    auto rule = check_retry_rule(info, Pattern::Source::stored);
    keep_if_invalid_pattern(rule, info, "retry rule");
    if (!rule) return named("retry rule", s.parts[1], s.parts[0]) + ": " + rule.error().text;
    vhost->retry_rules.put(*rule);
  }
  for (const auto& [name, vhost] : *core_.registry.vhosts) vhost->refresh_rule_targets();
  return {};
}

/// There may be very many queues, so each shard checks a share of them.
Result<void, std::string> Recovery::make_queues(const std::vector<const RawDefinition*>& queues) {
  constexpr size_t kEntriesPerHeapStep = 512;
  const size_t count = core_.shards.size();
  for (const StoredDefinition& s : stored_[Kind::group_exception])
    exceptions_[{s.parts[0], s.parts[1]}][s.parts[2]] =
        object_from<GroupException>(s.parts, s.table);
  returning_.resize(queues.size());
  std::vector<std::string> errors(count);
  on_each_shard([&](size_t shard) {
    const size_t end = queues.size() * (shard + 1) / count;
    for (size_t i = queues.size() * shard / count; i < end && errors[shard].empty(); ++i) {
      if ((i + 1) % kEntriesPerHeapStep == 0) grow_thread_heap();
      errors[shard] = make_queue(*queues[i], returning_[i]);
    }
  });
  for (const std::string& error : errors) {
    if (!error.empty()) return error;
  }
  for (size_t i = 0; i < queues.size(); ++i) {
    if (returning_[i].entry) continue;
    if (auto read = sort_in(*queues[i]); !read) return read;
  }
  std::erase_if(returning_, [](const Returning& r) { return !r.entry; });
  // A dead-letter queue has to know that it is one when it is opened. Its sources are added later.
  for (const Returning& r : returning_) {
    if (const auto& target = r.entry->retry_override->dead_letter_queue)
      r.vhost->override_sources.try_emplace(*target);
  }
  return {};
}

std::string Recovery::make_queue(const RawDefinition& raw, Returning& r) const {
  const auto decoded = definition::decode(raw.first, raw.second);
  Vhost* vhost = decoded ? core_.registry.find_vhost(decoded->key.parts[0]).get() : nullptr;
  if (vhost == nullptr) return {};
  const std::string& name = decoded->key.parts[1];
  auto stored = object_from<StoredQueue>(decoded->key.parts, decoded->table);
  if (is_trash_id(stored.id)) {
    return queue_named(name, vhost->name) +
           " has the id of a trash, because an older version made a cluster from the data of a "
           "newer one; run that version, and use tarrymqctl move_from on a new cluster";
  }
  auto checked = check_queue(vhost->name, stored.declare, RetriesFrom::anywhere);
  if (!checked) return queue_named(name, vhost->name) + ": " + checked.error().text;
  log_argument_hints(vhost->name, name, stored.declare.arguments);
  r = {vhost, stored.id, std::make_unique<QueueIdentity>(std::move(checked->identity)),
       std::make_shared<QueueEntry>()};
  r.entry->set_arguments(std::move(stored.declare.arguments), *checked);
  r.entry->durable = true;
  r.entry->retry_override = SharedValue(stored.retry_override);
  r.entry->flow_override = SharedValue(stored.flow_override);
  const bool pause_has_ended = stored.pause && stored.pause->until_ms.value_or(UINT64_MAX) <=
                                                   core_.clock.wall_now().floor_ms();
  if (stored.pause && !pause_has_ended) r.entry->changed_flow().set_pause(stored.pause);
  if (stored.move.moving != Moving::no) r.entry->changed_flow().move = stored.move;
  r.has_changed = pause_has_ended;
  const auto own = exceptions_.empty() ? exceptions_.end() : exceptions_.find({vhost->name, name});
  if (own != exceptions_.end()) r.entry->changed_flow().set_exceptions(own->second);
  Registry::refresh_rules(*vhost, *r.identity, *r.entry);
  return {};
}

/// The definition of a vhost is the first that its deletion erases (vhost_manager.cc).
void Recovery::find_rest_of_deleted_vhosts() {
  for (const auto& [kind, definitions] : stored_) {
    for (const StoredDefinition& s : definitions) {
      const bool is_parameter = kind == Kind::parameter;
      if (is_parameter && s.parts[0].empty()) continue;  // It is global.
      const std::string* vhost = definition::vhost_in(kind, s.parts);
      if (!vhost || core_.registry.vhosts->contains(*vhost)) continue;
      cleanup_.erases.push_back(s.key);
      if (is_parameter)
        core_.registry.parameters.changed().erase({s.parts[0], s.parts[1], s.parts[2]});
      if (kind != Kind::queue && kind != Kind::trash) continue;
      const QueueId id = object_from<StoredQueue>(s.parts, s.table).id;
      erase_trash(id);
      cleanup_.puts.emplace_back(definition::tombstone_key(id), definition::tombstone_value());
      tombstones_.insert(id.value);
    }
  }
}

void Recovery::erase_trash(QueueId id) {
  for (const QueueId gone : {trash_id(id), trash_id(id, TrashKind::discarded)}) {
    cleanup_.puts.emplace_back(definition::tombstone_key(gone), definition::tombstone_value());
    tombstones_.insert(gone.value);
  }
}

void Recovery::on_each_shard(const std::function<void(size_t)>& work) const {
  const size_t count = core_.shards.size();
  if (core_.options.shards_share_thread) {
    for (size_t i = 0; i < count; ++i) run_as_shard(*core_.shards[i], [&] { work(i); });
    return;
  }
  // It is shared, because the last shard may still be counting down when the wait has ended.
  const auto done = std::make_shared<std::latch>(static_cast<ptrdiff_t>(count));
  for (size_t i = 0; i < count; ++i) {
    core_.shards[i]->post([&work, i, done] {
      work(i);
      done->count_down();
    });
  }
  done->wait();
}

void Recovery::bring_queues_back() {
  size_t count = core_.shards.size();
  std::vector<std::vector<std::pair<Origin, QueueId>>> origins(count);
  if (core_.options.shards_share_thread) {
    on_each_shard([&](size_t i) { open_queues_of(i, origins[i]); });
    make_queues_known(origins);
    return on_each_shard([&](size_t i) { finish_moves_from(i); });
  }
  std::latch recovered(static_cast<ptrdiff_t>(count)), names_known(1),
      done(static_cast<ptrdiff_t>(count));
  for (size_t i = 0; i < count; ++i) {
    core_.shards[i]->post([&, i] {
      open_queues_of(i, origins[i]);
      recovered.count_down();
      // Within this task, so that no queue acts before: what expired meanwhile must find its
      // dead-letter targets, and a half-done move must be known as one.
      names_known.wait();
      finish_moves_from(i);
      done.count_down();
    });
  }
  recovered.wait();
  make_queues_known(origins);
  names_known.count_down();
  done.wait();
}

void Recovery::open_queues_of(size_t shard, std::vector<std::pair<Origin, QueueId>>& origins) {
  constexpr size_t kQueuesPerCheck = 64;  // A check costs a system call.
  // The store keeps everything in the order of the ids, so that order misses the cache least.
  std::vector<std::pair<uint64_t, Returning*>> by_id;
  for (Returning& r : returning_) {
    if (core_.shard_index_of(r.id) == shard) by_id.emplace_back(r.id.value, &r);
  }
  std::ranges::sort(by_id);
  for (size_t i = 0; i < by_id.size(); ++i) {
    if (i % kQueuesPerCheck == 0) {
      if (!obstacle().empty()) return;
      if (i > 0) grow_thread_heap();
    }
    Returning& r = *by_id[i].second;
    QueueSettings settings = core_.registry.effective(*r.identity, *r.entry);
    r.entry->handle = core_.queue_shards[shard]->recover(
        r.id, std::move(*r.identity), std::move(settings), origins, places_.take(r.id));
    r.identity.reset();
    core_.trashes->recover(r.id, r.entry->identity(), r.entry->handle, "", directories_, origins);
  }
  trashes_.open_on(shard, origins);
}

void Recovery::make_queues_known(
    const std::vector<std::vector<std::pair<Origin, QueueId>>>& origins) {
  refusal_ = decide();
  if (!refusal_.empty()) return;
  for (const auto& found : origins) {
    for (const auto& [origin, holder] : found) holders_[origin].push_back(holder);
  }
  if (!holders_.empty()) {
    const auto add_trash = [this](const QueueIdentity& of) {
      for (const auto& part : core_.trashes->find(of.vhost, of.name)) handles_[part->id] = part;
    };
    for (const Returning& r : returning_) {
      handles_[r.id] = r.entry->handle;
      add_trash(r.entry->identity());
    }
    for (const auto& trash : trashes_.all()) add_trash(trash.identity);
  }
  std::unique_lock lock(core_.registry.mutex);
  add_queues();
  make_bindings();
  if (!cleanup_.empty()) core_.definitions.write(std::move(cleanup_), [] {});
  for (auto& [name, vhost] : *core_.registry.vhosts) {
    link_holding_queues(core_, *vhost);
    // make_queue() has applied the policies to the queues.
    for (auto& named : vhost->exchanges) Registry::refresh_policy(*vhost, *named.second);
  }
}

void Recovery::add_queues() {
  std::map<Vhost*, size_t> counts;
  for (const Returning& r : returning_) ++counts[r.vhost];
  for (const auto& [vhost, count] : counts) {
    vhost->queues.reserve(count);
    vhost->by_id.reserve(count);
  }
  for (size_t i = 0; i < returning_.size(); ++i) {
    // Each of these three misses the cache, and has the address of the next.
    if (i + 12 < returning_.size()) {
      __builtin_prefetch(returning_[i + 12].entry.get());
      __builtin_prefetch(&returning_[i + 12].entry->claim);
      __builtin_prefetch(returning_[i + 8].entry->handle.get());
      __builtin_prefetch(&returning_[i + 4].entry->identity().name);
    }
    if (returning_[i].has_changed) definition::put_queue(*returning_[i].entry, cleanup_);
    core_.trashes->adopt(returning_[i].entry->handle);
    returning_[i].vhost->add_queue(std::move(returning_[i].entry));
  }
}

void Recovery::make_bindings() {
  for (const StoredDefinition& s : stored_[Kind::binding]) {
    auto vhost = core_.registry.find_vhost(s.parts[0]);
    if (!vhost) continue;
    DefinitionBatch nothing_new;
    auto spec = object_from<BindingSpec>(s.parts, s.table);
    auto bound = core_.registry.bind(*vhost, spec, nothing_new);
    if (!bound && bound.error().code == 404) {
      // One of its ends was deleted, and the removal of the bindings was interrupted (removal.h).
      cleanup_.erases.push_back(s.key);
      unbound_.emplace(vhost->name, spec.source);
    } else if (!bound) {
      log_for("broker")->error("binding from '{}' to '{}' in vhost '{}' left out: {}", spec.source,
                               spec.destination, s.parts[0], bound.error().text);
    } else if (!*bound) {
      // Stored data may have equivalent bindings twice if they hold a NaN. An unbind erases only
      // the record that was loaded, so this one would bring the binding back.
      cleanup_.erases.push_back(s.key);
    }
  }
}

void Recovery::remove_unused_exchanges() {
  for (const auto& [vhost_name, name] : unbound_) {
    Removal::Lock lock(core_.registry.mutex);
    const auto vhost = core_.registry.find_vhost(vhost_name);
    const Exchange* exchange = vhost->find_exchange(name);
    if (exchange == nullptr) continue;
    Removal removal(core_, vhost);
    removal.remove_if_unused(*exchange);
    Slice whole(INT64_MAX);
    removal.proceed(whole);
    removal.commit(lock);
  }
}

void Recovery::feed_queues() {
  std::vector<Feed> feeds;
  std::unique_lock lock(core_.registry.mutex);
  for (const auto& [name, vhost] : *core_.registry.vhosts) {
    for (const auto& named : vhost->fed_queues) {
      if (const auto stream = vhost->find_stream(named.first))
        std::ranges::move(feeds_of(*vhost, *stream, false), std::back_inserter(feeds));
    }
  }
  lock.unlock();
  start_feeds(std::move(feeds));
}

void Recovery::finish_moves_from(size_t shard) const {
  if (!refusal_.empty()) return core_.queue_shards[shard]->close_queues();
  for (const auto& [origin, in] : holders_) {
    auto source = handles_.find(origin.queue);
    bool known = source != handles_.end();
    // A source that was deleted has nothing to drop; the first shard tells its holders.
    if (shard != (known ? core_.shard_index_of(origin.queue) : 0)) continue;
    Origin move = origin;
    move.to_outbox = handles_.at(in.front())->identity.is_outbox();
    if (known && source->second->finish_move(move, in)) continue;
    QueueShard& home = *core_.queue_shards[shard];
    std::vector<std::shared_ptr<QueueHandle>> holders;
    for (QueueId holder : in) holders.push_back(handles_.at(holder));
    // The source may have dropped its copy just now, for want of a dead-letter exchange: after a
    // power cut it would be back, and nothing would say any more that the holders have it.
    home.store().when_durable([origin = origin, holders = std::move(holders)] {
      for (const auto& holder : holders) holder->close_move(origin);
    });
  }
}

void Recovery::clear_directories() {
  std::vector<uint64_t> known;
  for (const Returning& r : returning_) known.push_back(r.id.value);
  for (const auto& trash : trashes_.all()) known.push_back(trash.id.value);
  std::ranges::sort(known);
  bool unknown_queues = false;
  for (QueueId id : directories_) {
    if (std::ranges::binary_search(known, owner_id(id).value) || tombstones_.contains(id.value))
      continue;
    unknown_queues = true;
    log_for("broker")->warn(
        "data in {} or in the journal does not belong to any defined queue; it is left untouched",
        core_.store.queue_directory(id));
  }
  core_.store.remove_unused_bodies(unknown_queues);
  for (uint64_t id : tombstones_) {
    const auto remove = [&core = core_, id, held = hold_wipe(core_.store, QueueId{id})] {
      core.remove_stored_queue(QueueId{id});
    };
    if (!is_replicated(core_.store)) {
      remove();
      continue;
    }
    // A follower that lacks the tombstone must keep the messages until it has got it.
    if (core_.store.refuses_appends()) core_.store.remove_queue_directory(QueueId{id}, [] {});
    core_.when_durable(remove);
  }
}

}  // namespace

Result<void, std::string> recover_broker(Core& core) { return Recovery(core).run(); }

}  // namespace tarry
