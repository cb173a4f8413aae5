// The record of who changed what (docs/reference/security.md).
#include <algorithm>
#include <array>
#include <map>

#include "broker/audit_port.h"
#include "broker/auth/access.h"
#include "broker/management/managers.h"
#include "broker/stored/definition_codec.h"
#include "tarrymq/broker/json_values.h"
#include "tarrymq/broker/management/audit.h"
#include "tarrymq/broker/management/failures.h"
#include "tarrymq/oauth/grant.h"
#include "tarrymq/runtime/fair_share.h"
#include "tarrymq/runtime/printable.h"
#include "tarrymq/runtime/private_log.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/storage/store.h"

namespace tarry {
namespace {

using nlohmann::json;

constexpr size_t kAuditTextBytesMax = 512, kAuditValueBytesMax = 4096;
constexpr size_t kAuditBytesPerEntry = 1024, kAuditBytesMin = 128 << 10;
/// A cluster that cannot confirm finishes no write. Further entries then wait in memory.
constexpr size_t kAuditWritesMax = 1024;
constexpr uint32_t kIntentHiddenMs = 1000;
/// The users of a vhost see these. All other entries are for administrators.
constexpr std::string_view kKindsInVhost[] = {"queue",  "exchange",        "binding",
                                              "policy", "operator_policy", "retry_rule"};

std::string audit_field(const json& object, std::string_view field) {
  const auto found = object.find(field);
  return found != object.end() && found->is_string() ? found->get<std::string>() : "";
}

json audit_text(const std::string& text) {
  return text.empty() ? json() : json(utf8_prefix(text, kAuditTextBytesMax));
}

/// A large value becomes the beginning of its JSON.
json audit_value(json value) {
  if (value.is_null()) return value;
  value = without_secrets(std::move(value));
  const std::string text = json_text(value);
  if (text.size() <= kAuditValueBytesMax) return value;
  return {{"truncated", utf8_prefix(text, kAuditValueBytesMax / 2)}};
}

json audit_json(AuditEvent event, uint64_t time_ms) {
  if (const size_t at = event.text.find('#'); at < event.text.find('\'') && event.count) {
    event.text.replace(
        at, 1, std::to_string(*event.count) + (*event.count == 1 ? " message" : " messages"));
  }
  json entry;  // An initializer list would build an array for each field first.
  entry["time"] = time_ms;
  entry["user"] = audit_text(event.by.user);
  entry["address"] = audit_text(event.by.address);
  entry["client"] = audit_text(without_secrets(event.by.client));
  entry["via"] = event.by.over_http ? "http" : "amqp";
  entry["action"] = event.action;
  entry["kind"] = event.kind;
  entry["vhost"] = audit_text(event.vhost);
  entry["name"] = audit_text(event.name);
  entry["count"] = event.count ? json(*event.count) : json();
  entry["old"] = audit_value(std::move(event.old_value));
  entry["new"] = audit_value(std::move(event.new_value));
  entry["text"] = audit_text(event.text);
  if (event.by.user.empty() && !event.by.over_http) entry["via"] = "broker";
  if (event.by.token) entry["auth"] = "oauth";
  if (event.by.token && event.by.token->subject != event.by.user)
    entry["subject"] = audit_text(event.by.token->subject);
  return entry;
}

/// Users' texts are quoted as in JSON, so that none can pose as another field.
std::string audit_line(const json& entry) {
  std::string line;
  for (const std::string_view field :
       {"action", "kind", "vhost", "name", "count", "user", "auth", "subject", "address", "client",
        "via", "unfinished", "text", "old", "new"}) {
    const auto found = entry.find(field);
    if (found == entry.end() || found->is_null()) continue;
    line.append(line.empty() ? "" : " ").append(field) += '=';
    JsonWriter(line).value(*found);
  }
  return printable_json(line);
}

/// Removes what an entry about a queue tells of the content of its messages.
void hide_message_content(json& entry) {
  auto& text = entry["text"];
  const std::string words = text.is_string() ? text.get<std::string>() : "";
  if (const size_t at = words.find(" of the group '"); at != std::string::npos)
    text = words.substr(0, at) + " of a group";
  for (json* value : {&entry["old"], &entry["new"]}) {
    for (const char* field : {"filter", "truncated"}) {
      if (value->contains(field)) (*value)[field] = kHiddenSecret;
    }
  }
}

/// Returns true if an entry about a queue has a filter or a group's key that tells of erased
/// messages.
bool tells_of(const json& entry, const Erased& erased) {
  const std::string text = audit_field(entry, "text");
  const size_t group_at = text.find(" of the group '");
  bool tells = group_at != std::string::npos && erased.tells("group", text.substr(group_at));
  for (const char* side : {"old", "new"}) {
    const json value = entry.value(side, json());
    tells |= erased.tells("value", audit_field(value, "truncated"));
    if (!value.contains("filter") || !value["filter"].is_object()) continue;
    for (const auto& term : value["filter"].items()) {
      // A single value iterates over itself.
      for (const json& one : term.value())
        tells |= erased.tells(term.key(), one.is_string() ? one.get<std::string>() : one.dump());
    }
  }
  return tells;
}

/// The log shows each user what the record does. A queue's entry is whole only for its readers.
void log_audit_entry(const json& entry) {
  using enum LogReaders::Kind;
  const std::string kind = audit_field(entry, "kind"), vhost = audit_field(entry, "vhost");
  LogPrivacy privacy;
  if (kind == "queue") {
    json brief = entry;
    hide_message_content(brief);
    privacy = {{of_queue, vhost, audit_field(entry, "name")}, audit_line(brief), {of_vhost, vhost}};
  } else if (std::ranges::count(kKindsInVhost, kind) > 0) {
    privacy.readers = {of_vhost, vhost};
  }
  if (kind == "vhost" && audit_field(entry, "action") == "delete") close_private_lines(vhost);
  log_private("audit", LogLevel::info, audit_line(entry), std::move(privacy));
}

bool adds_object(const ObjectChange& change) {
  return change.action == ObjectChange::Action::create ||
         change.action == ObjectChange::Action::bind;
}

/// A command that was cut off might take more, so a long one is only in the new value.
void add_undo(const ObjectChange& change, AuditEvent& event) {
  constexpr size_t kCountBytesMax = 32;
  event.new_value = undo_value(*change.undo, change.kept);
  const bool is_part = change.kept && *change.kept < change.messages.value_or(0);
  event.text += is_part ? "; the trash keeps " + std::to_string(*change.kept) + " of them" : "";
  const std::string way =
      (change.kind == "exchange" ? "; to undo that, declare and bind it again and run: "
                                 : "; to undo that, run: ") +
      change.undo->command();
  if (event.text.size() + way.size() + kCountBytesMax <= kAuditTextBytesMax) event.text += way;
}

AuditEvent audit_event(const Login& login, const ObjectChange& change) {
  // In the order of ObjectChange::Action.
  static constexpr std::pair<const char*, const char*> kWords[] = {
      {"create", "created the "},
      {"delete", "deleted the "},
      {"purge", "purged #"},
      {"purge", "purged # that waited for a retry or a delay"},
      {"get", "got # without putting them back in place"},
      {"bind", "added a binding"},
      {"unbind", "removed a binding"}};
  const auto& [action, text] = kWords[static_cast<size_t>(change.action)];
  AuditEvent event{login,
                   action,
                   std::string(change.kind),
                   std::string(change.vhost),
                   std::string(change.name),
                   text,
                   change.messages};
  if (event.text.ends_with(' '))
    event.text += event.kind + (change.messages.value_or(0) > 0 ? " with #" : "");
  const bool adds = adds_object(change);
  if (!change.details.entries.empty())
    (adds ? event.new_value : event.old_value) = to_json(change.details);
  if (change.kind == "binding") {
    const json& binding = adds ? event.new_value : event.old_value;
    event.text += " from '" + binding.value("source", "") + "' with the key '" +
                  without_secrets(binding["routing_key"]).get<std::string>() + "'";
  }
  if (change.kept == 0U && change.messages > 0U) event.text += "; the trash keeps none of them";
  if (change.undo) add_undo(change, event);
  return event;
}

/// An entry with the fields that a query looks at. Only `is_stored` changes, under the mutex.
struct AuditItem {
  AuditItem(const json& entry, std::string its_key, std::string its_text)
      : key(std::move(its_key)), text(std::move(its_text)) {
    id = entry["id"];
    if (const json time = entry.value("time", json()); time.is_number()) time_ms = time;
    vhost = audit_field(entry, "vhost"), kind = audit_field(entry, "kind"),
    name = audit_field(entry, "name");
    user = audit_field(entry, "user"), action = audit_field(entry, "action");
    lane = entry.contains("routine") ? 0 : audit_field(entry, "via") == "http" ? 2 : 1;
    if (kind != "binding") return;
    const auto binding = entry.find(action == "bind" ? "new" : "old");
    if (binding == entry.end()) return;
    source = audit_field(*binding, "source");
    destination_kind = audit_field(*binding, "destination_type");
  }

  /// A binding also belongs to the history of both its ends.
  bool is_about(const std::string& wanted_kind, const std::string& wanted_name) const {
    if (wanted_name.empty()) return wanted_kind.empty() || wanted_kind == kind;
    const bool own_kind = wanted_kind.empty() || wanted_kind == kind;
    return (wanted_name == name && (own_kind || wanted_kind == destination_kind)) ||
           (wanted_name == source && (own_kind || wanted_kind == "exchange"));
  }

  uint64_t id = 0, intent = 0;  // the intent of this run that it was made of
  uint64_t time_ms = 0;
  size_t lane = 0;
  bool is_stored = false;
  std::string key, text, vhost, kind, name, user, action, source, destination_kind;
};

class AuditManager final : public AuditOperations, public AuditPort {
 public:
  explicit AuditManager(Core& core) : core_(core) {}

  void record(uint64_t intent, std::vector<AuditEvent> events,
              std::function<void()> then) override {
    const bool ends_vhost =
        !events.empty() && events.front().kind == "vhost" && events.front().action == "delete";
    for (AuditEvent& event : events) add(std::move(event), false);
    if (ends_vhost) gather_deleted_vhosts();
    forget(intent);
    if (write() == Stored::yes) return then();
    core_.when_durable(std::move(then));
  }
  uint64_t intend(AuditEvent event) override;
  uint64_t intend(const Login& login, const ObjectChange& change) override {
    return intend(audit_event(login, change));
  }
  void withdraw(uint64_t intent) override {
    forget(intent);
    if (intent != 0) write();
  }
  std::vector<json> list(const AuditQuery& query) override;
  Stored note(const Login* login, const ObjectChange& change) override;
  void note_end(const Login& login, const RedriveInfo& redrive) override {
    for (AuditEvent& event : end_events(login, redrive)) add(std::move(event), false);
    write();
  }
  void forget(const Erased& erased) override;
  void restore(std::string key, const std::string& text) override;
  void flush() override {
    gather_deleted_vhosts();
    show_intents({INT64_MAX});
    write();
  }

 private:
  using Item = std::shared_ptr<AuditItem>;
  /// In each vhost, routine work, other changes over AMQP, and other changes over HTTP each have a
  /// lane. The largest vhost loses the oldest entry of its largest lane, so no flood takes more
  /// than its share from another.
  struct Lane {
    std::map<uint64_t, Item> items;  // by id
    size_t bytes = 0;
  };
  using Lanes = std::array<Lane, 3>;
  /// It is stored as an entry without an id.
  struct Intent {
    std::string key, text;
    SteadyTime due{};
    bool is_stored = false;
  };

  void add(AuditEvent event, bool is_routine);
  void forget(uint64_t intent);
  /// Turns the intents that are due into entries, and says whether there were any.
  bool show_intents(SteadyTime now);
  Stored write();
  void gather_deleted_vhosts();
  // These five need the mutex.
  void watch_intents();
  void append(json entry, uint64_t intent);
  void keep(Item item, std::string_view vhost);
  void erase(const std::string& vhost, const AuditItem& item);
  void trim();

  Core& core_;
  std::shared_mutex mutex_;  // guards what follows
  std::map<std::string, Lanes> lanes_;  // by vhost, and none is empty
  Holdings counts_, bytes_;
  std::map<uint64_t, Item> unstored_;
  std::vector<std::string> erases_;
  std::map<uint64_t, Intent> intents_;
  uint64_t next_id_ = 1, next_intent_ = 1;
  size_t writes_ = 0;
  bool write_is_due_ = false, is_watching_ = false;
};

Stored AuditManager::note(const Login* login, const ObjectChange& change) {
  using Action = ObjectChange::Action;
  if (login == nullptr) return Stored::yes;
  const bool is_temporary = change.lifetime <= Lifetime::temporary;
  const bool took_messages = change.messages.value_or(0) > 0;
  if (!login->over_http && is_temporary &&
      (!took_messages || change.lifetime == Lifetime::exclusive))
    return Stored::yes;

  const bool is_routine =
      is_temporary || adds_object(change) || (!login->over_http && !took_messages);
  add(audit_event(*login, change), is_routine);
  // What needed no sync gets none for its entry, which is then stored with the next one.
  const bool needed_sync =
      change.lifetime == Lifetime::durable && (took_messages || change.action != Action::purge);
  return needed_sync || (login->over_http && !is_routine) ? write() : Stored::yes;
}

void AuditManager::add(AuditEvent event, bool is_routine) {
  json entry = audit_json(std::move(event), core_.clock.system_now().floor_ms());
  log_audit_entry(entry);
  if (core_.options.audit_entries_max == 0) return;
  if (is_routine) entry["routine"] = true;
  const std::unique_lock lock(mutex_);
  append(std::move(entry), 0);
}

uint64_t AuditManager::intend(AuditEvent event) {
  if (const size_t at = event.text.find(" #"); at < event.text.find('\''))
    event.text.replace(at + 1, 1, "messages");
  event.text = "may have " + event.text + " (the request has not finished)";
  event.count.reset();
  json entry = audit_json(std::move(event), core_.clock.system_now().floor_ms());
  entry["unfinished"] = true;
  std::unique_lock lock(mutex_);
  const uint64_t number = next_intent_++;
  // A start reads them in the order of their keys.
  intents_[number] = {
      definition::parameter_key(kComponent, "", fmt::format("intent-{:020}", number)),
      json_text(entry), core_.clock.steady_now().plus_ms(kIntentHiddenMs)};
  watch_intents();
  lock.unlock();
  write();
  return number;
}

void AuditManager::watch_intents() {
  if (intents_.empty() || std::exchange(is_watching_, true)) return;
  core_.shards[0]->post([this] {
    core_.desks[0]->run_later(kIntentHiddenMs / 4, [this] {
      if (show_intents(core_.clock.steady_now())) write();
      const std::unique_lock lock(mutex_);
      is_watching_ = false;
      watch_intents();
    });
  });
}

bool AuditManager::show_intents(SteadyTime now) {
  const std::unique_lock lock(mutex_);
  const size_t before = intents_.size();
  while (!intents_.empty() && now >= intents_.begin()->second.due) {
    const auto first = intents_.extract(intents_.begin());
    if (first.mapped().is_stored) erases_.push_back(first.mapped().key);
    json entry = json::parse(first.mapped().text);
    log_audit_entry(entry);
    append(std::move(entry), first.key());
  }
  return intents_.size() < before;
}

void AuditManager::forget(uint64_t intent) {
  if (intent == 0) return;
  const std::unique_lock lock(mutex_);
  if (const auto hidden = intents_.extract(intent)) {
    if (hidden.mapped().is_stored) erases_.push_back(hidden.mapped().key);
    return;
  }
  std::vector<std::pair<std::string, Item>> shown;
  for (const auto& [vhost, lanes] : lanes_) {
    for (const Lane& lane : lanes) {
      for (const auto& [id, item] : lane.items) {
        if (item->intent == intent) shown.emplace_back(vhost, item);
      }
    }
  }
  for (const auto& [vhost, item] : shown) erase(vhost, *item);
}

void AuditManager::forget(const Erased& erased) {
  std::vector<Item> items;
  std::unique_lock lock(mutex_);
  if (const auto lanes = lanes_.find(erased.vhost); lanes != lanes_.end()) {
    for (const Lane& lane : lanes->second) {
      for (const auto& [id, item] : lane.items) items.push_back(item);
    }
  }
  lock.unlock();
  for (const Item& item : items) {
    if (item->kind != "queue" || !erased.may_read(item->name)) continue;
    json entry = json::parse(item->text);
    if (!tells_of(entry, erased)) continue;
    hide_message_content(entry);
    const auto hidden = std::make_shared<AuditItem>(entry, item->key, entry.dump());
    const std::unique_lock again(mutex_);
    const auto lanes = lanes_.find(erased.vhost);
    if (lanes == lanes_.end() || !lanes->second.at(item->lane).items.contains(item->id)) continue;
    // The new entry has the same key, so the store only overwrites the old one.
    hidden->intent = item->intent;
    hidden->is_stored = std::exchange(item->is_stored, false);
    erase(erased.vhost, *item);
    keep(unstored_[hidden->id] = hidden, erased.vhost);
  }
  write();
}

void AuditManager::erase(const std::string& vhost, const AuditItem& item) {
  if (item.is_stored) erases_.push_back(item.key);
  unstored_.erase(item.id);
  counts_.remove(vhost);
  bytes_.remove(vhost, item.text.size());
  Lane& lane = lanes_.at(vhost).at(item.lane);
  lane.bytes -= item.text.size();
  lane.items.erase(lane.items.find(item.id));
  if (counts_.of(vhost) == 0) lanes_.erase(vhost);
}

void AuditManager::gather_deleted_vhosts() {
  const std::shared_lock vhosts(core_.registry.mutex);
  const std::unique_lock lock(mutex_);
  for (auto next = lanes_.begin(); next != lanes_.end();) {
    const std::string& vhost = next++->first;
    if (vhost.empty() || vhost == kDeletedVhosts || core_.registry.find_vhost(vhost)) continue;
    const auto deleted = lanes_.extract(vhost);
    counts_.set(deleted.key(), 0);
    bytes_.set(deleted.key(), 0);
    for (const Lane& lane : deleted.mapped()) {
      for (const auto& [id, item] : lane.items) keep(item, kDeletedVhosts);
    }
  }
}

void AuditManager::append(json entry, uint64_t intent) {
  entry["id"] = next_id_;
  std::string text = json_text(entry);
  text.shrink_to_fit();
  // A query must find a name that is not UTF-8 in the same way before and after a restart.
  if (text.contains("\uFFFD")) entry = json::parse(text);
  auto item = std::make_shared<AuditItem>(
      entry, definition::parameter_key(kComponent, "", std::to_string(next_id_)), std::move(text));
  item->intent = intent;
  unstored_[item->id] = item;
  keep(item, item->vhost);
  trim();
}

void AuditManager::restore(std::string key, const std::string& text) {
  const json entry = json::parse(text, nullptr, false);
  const std::unique_lock lock(mutex_);
  if (!entry.contains("id") && entry.contains("unfinished")) {
    intents_[next_intent_++] = {std::move(key), text, {}, true};
    return;
  }
  if (!entry.contains("id") || !entry["id"].is_number_unsigned())
    return erases_.push_back(std::move(key));
  auto item = std::make_shared<AuditItem>(entry, std::move(key), text);
  item->is_stored = true;
  keep(item, item->vhost);
}

void AuditManager::keep(Item item, std::string_view vhost) {
  next_id_ = std::max(next_id_, item->id + 1);
  Lane& lane = lanes_[std::string(vhost)].at(item->lane);
  const size_t bytes = item->text.size();
  if (const uint64_t id = item->id; !lane.items.emplace(id, std::move(item)).second) return;
  lane.bytes += bytes;
  counts_.add(vhost);
  bytes_.add(vhost, bytes);
}

void AuditManager::trim() {
  const size_t count_max = core_.options.audit_entries_max;
  const size_t bytes_max = std::max(count_max * kAuditBytesPerEntry, kAuditBytesMin);
  while (counts_.total() > count_max || bytes_.total() > bytes_max) {
    const bool by_count = counts_.total() > count_max;
    const std::string vhost = (by_count ? counts_ : bytes_).largest();
    const Lane& largest = *std::ranges::max_element(lanes_.at(vhost), {}, [&](const Lane& lane) {
      const uint64_t age = lane.items.empty() ? 0 : next_id_ - lane.items.begin()->first;
      return std::pair(by_count ? lane.items.size() : lane.bytes, age);
    });
    erase(vhost, *largest.items.begin()->second);
  }
}

Stored AuditManager::write() {
  // A purge has to work on a full disk, so nothing must wait for its entry then.
  if (core_.store.disk_alarm()) return Stored::yes;
  const std::unique_lock lock(mutex_);
  trim();
  write_is_due_ = writes_ >= kAuditWritesMax;
  if (write_is_due_) return Stored::yes;
  DefinitionBatch batch{{}, std::exchange(erases_, {})};
  for (const auto& [id, item] : std::exchange(unstored_, {})) {
    batch.puts.emplace_back(item->key, definition::value_of(ParameterInfo{"", "", "", item->text}));
    item->is_stored = true;
  }
  for (auto& [number, intent] : intents_) {
    if (core_.options.audit_entries_max > 0 && !std::exchange(intent.is_stored, true))
      batch.puts.emplace_back(intent.key,
                              definition::value_of(ParameterInfo{"", "", "", intent.text}));
  }
  // Another thread may just have handed the caller's entry over.
  if (batch.empty()) return writes_ > 0 ? Stored::not_yet : Stored::yes;
  ++writes_;
  core_.write(std::move(batch), [this] {
    std::unique_lock again(mutex_);
    --writes_;
    if (!write_is_due_) return;
    again.unlock();
    write();
  });
  return Stored::not_yet;
}

std::vector<json> AuditManager::list(const AuditQuery& query) {
  std::vector<Item> all;
  {
    const std::shared_lock lock(mutex_);
    for (const auto& [vhost, lanes] : lanes_) {
      for (const Lane& lane : lanes) {
        for (const auto& [id, item] : lane.items) all.push_back(item);
      }
    }
  }
  std::ranges::sort(all, std::greater(), &AuditItem::id);
  std::map<std::string, bool> readable;  // by vhost
  const auto may_see = [&](const AuditItem& item) {
    const auto [known, is_new] = readable.try_emplace(item.vhost);
    if (is_new) {
      const std::shared_lock lock(core_.registry.mutex);
      const auto vhost = core_.registry.find_vhost(item.vhost);
      known->second = vhost && vhost->is_open_to(query.reader->user, query.reader->token.get());
    }
    // The older entries are those of another vhost, which had the same name.
    if (item.kind == "vhost" && item.action == "delete") known->second = false;
    return known->second && std::ranges::count(kKindsInVhost, item.kind) > 0;
  };
  const auto may_read_queue = [&](const AuditItem& item) {
    const std::shared_lock lock(core_.registry.mutex);
    const auto vhost = core_.registry.find_vhost(item.vhost);
    return vhost && check_right(*vhost, &*query.reader, Right::read, "queue", item.name);
  };
  const auto fits = [](const std::string& wanted, const std::string& is) {
    return wanted.empty() || wanted == is;
  };
  std::vector<json> found;
  for (const Item& item : all) {
    if (found.size() == query.limit) break;
    if ((query.reader && !may_see(*item)) || item->id >= query.before) continue;
    if (item->time_ms < query.since_ms || item->time_ms > query.until_ms.value_or(UINT64_MAX))
      continue;
    if (!fits(query.vhost, item->vhost) || !fits(query.user, item->user) ||
        !fits(query.action, item->action) || !item->is_about(query.kind, query.name))
      continue;
    found.emplace_back(json::parse(item->text)).erase("routine");
    if (query.reader && item->kind == "queue" && !may_read_queue(*item))
      hide_message_content(found.back());
  }
  return found;
}

}  // namespace

std::shared_ptr<AuditOperations> make_audit_manager(Core& core) {
  auto manager = std::make_shared<AuditManager>(core);
  core.audit = manager;
  return manager;
}

}  // namespace tarry
