// The record of who changed what (docs/security.md).
#include <algorithm>
#include <array>
#include <deque>
#include <map>

#include "broker/audit_port.h"
#include "broker/management/managers.h"
#include "broker/stored/definition_codec.h"
#include "tarrymq/broker/json_values.h"
#include "tarrymq/broker/management/audit.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/printable.h"
#include "tarrymq/storage/store.h"

namespace tarry {
namespace {

using nlohmann::json;

constexpr size_t kAuditTextBytesMax = 512, kAuditValueBytesMax = 4096;
constexpr size_t kAuditBytesPerEntry = 1024, kAuditBytesMin = 128 << 10;
/// A cluster that cannot confirm finishes no write. Further entries then wait in memory.
constexpr size_t kAuditWritesMax = 1024;

std::string audit_dump(const json& value) {
  return value.dump(-1, ' ', false, json::error_handler_t::replace);
}

json audit_text(const std::string& text) {
  return text.empty() ? json() : json(utf8_prefix(text, kAuditTextBytesMax));
}

/// A large value becomes the beginning of its JSON.
json audit_value(json value) {
  value = without_secrets(std::move(value));
  const std::string text = audit_dump(value);
  if (text.size() <= kAuditValueBytesMax) return value;
  return {{"truncated", utf8_prefix(text, kAuditValueBytesMax / 2)}};
}

json audit_json(AuditEvent event, uint64_t time_ms) {
  if (const size_t at = event.text.find('#'); at != std::string::npos && event.count) {
    event.text.replace(
        at, 1, std::to_string(*event.count) + (*event.count == 1 ? " message" : " messages"));
  }
  return {{"time", time_ms},
          {"user", audit_text(event.by.user)},
          {"address", audit_text(event.by.address)},
          {"client", audit_text(without_secrets(event.by.client))},
          {"via", event.by.over_http ? "http" : "amqp"},
          {"action", event.action},
          {"kind", event.kind},
          {"vhost", audit_text(event.vhost)},
          {"name", audit_text(event.name)},
          {"count", event.count ? json(*event.count) : json()},
          {"old", audit_value(std::move(event.old_value))},
          {"new", audit_value(std::move(event.new_value))},
          {"text", audit_text(event.text)}};
}

/// Users' texts are quoted as in JSON, so that none can pose as another field.
void log_audit_entry(const json& entry) {
  std::string line;
  for (const char* field : {"action", "kind", "vhost", "name", "count", "user", "address", "client",
                            "via", "text", "old", "new"}) {
    if (entry[field].is_null()) continue;
    line += (line.empty() ? "" : " ") + (field + ('=' + audit_dump(entry[field])));
  }
  log_for("audit")->info("{}", printable_json(line));
}

/// An entry with the fields that a query looks at. Only `is_stored` changes, under the mutex.
struct AuditItem {
  AuditItem(const json& entry, std::string its_key, std::string its_text)
      : key(std::move(its_key)), text(std::move(its_text)) {
    const auto text_at = [](const json& object, const char* field) {
      const auto found = object.find(field);
      return found != object.end() && found->is_string() ? found->get<std::string>() : "";
    };
    id = entry["id"];
    vhost = text_at(entry, "vhost"), kind = text_at(entry, "kind"), name = text_at(entry, "name");
    user = text_at(entry, "user"), action = text_at(entry, "action");
    lane = entry.contains("routine") ? 0 : text_at(entry, "via") == "http" ? 2 : 1;
    if (kind != "binding") return;
    const json binding = entry.value(action == "bind" ? "new" : "old", json());
    source = text_at(binding, "source");
    destination_kind = text_at(binding, "destination_type");
  }

  /// A binding also belongs to the history of both its ends.
  bool is_about(const std::string& wanted_kind, const std::string& wanted_name) const {
    if (wanted_name.empty()) return wanted_kind.empty() || wanted_kind == kind;
    const bool own_kind = wanted_kind.empty() || wanted_kind == kind;
    return (wanted_name == name && (own_kind || wanted_kind == destination_kind)) ||
           (wanted_name == source && (own_kind || wanted_kind == "exchange"));
  }

  uint64_t id = 0;
  size_t lane = 0;
  bool is_stored = false;
  std::string key, text, vhost, kind, name, user, action, source, destination_kind;
};

class AuditManager final : public AuditOperations, public AuditPort {
 public:
  explicit AuditManager(Core& core) : core_(core) {}

  void record(std::vector<AuditEvent> events, std::function<void()> then) override {
    for (AuditEvent& event : events) add(std::move(event), false);
    if (write() == Stored::yes) return then();
    core_.when_durable(std::move(then));
  }
  std::vector<json> list(const AuditQuery& query) override;
  Stored note(const Login* login, const ObjectChange& change) override;
  void restore(std::string key, const std::string& text) override;
  void flush() override { write(); }

 private:
  using Item = std::shared_ptr<AuditItem>;
  /// Routine work, other changes over AMQP, and other changes over HTTP each have a lane. The
  /// largest lane loses its oldest entry first, so no flood takes more than its share from another.
  struct Lane {
    std::deque<Item> items;
    size_t bytes = 0;
  };

  void add(AuditEvent event, bool is_routine);
  Stored write();
  // These two need the mutex.
  void keep(Item item);
  void trim();

  Core& core_;
  std::shared_mutex mutex_;  // guards what follows
  std::array<Lane, 3> lanes_;
  std::map<uint64_t, Item> unstored_;
  std::vector<std::string> erases_;
  uint64_t next_id_ = 1;
  size_t writes_ = 0;
  bool write_is_due_ = false;
};

Stored AuditManager::note(const Login* login, const ObjectChange& change) {
  using Action = ObjectChange::Action;
  // In the order of Action.
  static constexpr std::pair<const char*, const char*> kWords[] = {
      {"create", "created the "},
      {"delete", "deleted the "},
      {"purge", "purged #"},
      {"purge", "purged # that waited for a retry or a delay"},
      {"get", "got # without putting them back in place"},
      {"bind", "added a binding"},
      {"unbind", "removed a binding"}};
  if (login == nullptr) return Stored::yes;
  const bool is_temporary = change.lifetime <= Lifetime::temporary;
  const bool took_messages = change.messages.value_or(0) > 0;
  if (!login->over_http && is_temporary &&
      (!took_messages || change.lifetime == Lifetime::exclusive))
    return Stored::yes;

  const auto& [action, text] = kWords[static_cast<size_t>(change.action)];
  AuditEvent event{*login,
                   action,
                   std::string(change.kind),
                   std::string(change.vhost),
                   std::string(change.name),
                   text,
                   change.messages};
  if (event.text.ends_with(' ')) event.text += event.kind + (took_messages ? " with #" : "");
  const bool adds = change.action == Action::create || change.action == Action::bind;
  if (!change.details.entries.empty())
    (adds ? event.new_value : event.old_value) = to_json(change.details);
  if (change.kind == "binding") {
    const json& binding = adds ? event.new_value : event.old_value;
    event.text += " from '" + binding.value("source", "") + "' with the key '" +
                  without_secrets(binding["routing_key"]).get<std::string>() + "'";
  }
  const bool is_routine = is_temporary || adds || (!login->over_http && !took_messages);
  add(std::move(event), is_routine);
  // What needed no sync gets none for its entry, which is then stored with the next one.
  const bool needed_sync =
      change.lifetime == Lifetime::durable && (took_messages || change.action != Action::purge);
  return needed_sync || (login->over_http && !is_routine) ? write() : Stored::yes;
}

void AuditManager::add(AuditEvent event, bool is_routine) {
  json entry = audit_json(std::move(event), core_.clock.system_now().floor_ms());
  log_audit_entry(entry);
  if (core_.options.audit_entries_max == 0) return;
  // A query must find a name that is not UTF-8 in the same way before and after a restart.
  entry = json::parse(audit_dump(entry));
  if (is_routine) entry["routine"] = true;
  const std::unique_lock lock(mutex_);
  entry["id"] = next_id_;
  auto item = std::make_shared<AuditItem>(
      entry, definition::parameter_key(kComponent, "", std::to_string(next_id_)), entry.dump());
  unstored_[item->id] = item;
  keep(std::move(item));
  trim();
}

void AuditManager::restore(std::string key, const std::string& text) {
  const json entry = json::parse(text, nullptr, false);
  const std::unique_lock lock(mutex_);
  if (!entry.contains("id") || !entry["id"].is_number_unsigned())
    return erases_.push_back(std::move(key));
  auto item = std::make_shared<AuditItem>(entry, std::move(key), text);
  item->is_stored = true;
  keep(std::move(item));
}

void AuditManager::keep(Item item) {
  next_id_ = std::max(next_id_, item->id + 1);
  Lane& lane = lanes_[item->lane];
  lane.bytes += item->text.size();
  const auto place = std::ranges::upper_bound(lane.items, item->id, {}, &AuditItem::id);
  lane.items.insert(place, std::move(item));
}

void AuditManager::trim() {
  const size_t count_max = core_.options.audit_entries_max;
  const size_t bytes_max = std::max(count_max * kAuditBytesPerEntry, kAuditBytesMin);
  for (;;) {
    size_t count = 0, bytes = 0;
    for (const Lane& lane : lanes_) count += lane.items.size(), bytes += lane.bytes;
    if (count <= count_max && bytes <= bytes_max) return;
    Lane& largest = *std::ranges::max_element(lanes_, {}, [&](const Lane& lane) {
      const uint64_t age = lane.items.empty() ? 0 : next_id_ - lane.items.front()->id;
      return std::pair(count > count_max ? lane.items.size() : lane.bytes, age);
    });
    const AuditItem& oldest = *largest.items.front();
    if (oldest.is_stored) erases_.push_back(oldest.key);
    unstored_.erase(oldest.id);
    largest.bytes -= oldest.text.size();
    largest.items.pop_front();
  }
}

Stored AuditManager::write() {
  // A purge has to work on a full disk, so nothing must wait for its entry then.
  if (core_.store.disk_alarm()) return Stored::yes;
  std::unique_lock lock(mutex_);
  trim();
  write_is_due_ = writes_ >= kAuditWritesMax;
  if (write_is_due_) return Stored::yes;
  DefinitionBatch batch{{}, std::exchange(erases_, {})};
  for (const auto& [id, item] : std::exchange(unstored_, {})) {
    batch.puts.emplace_back(item->key, definition::parameter_value({"", "", "", item->text}));
    item->is_stored = true;
  }
  // Another thread may just have handed the caller's entry over.
  if (batch.empty()) return writes_ > 0 ? Stored::not_yet : Stored::yes;
  ++writes_;
  core_.commit(lock, std::move(batch), [this] {
    std::unique_lock again(mutex_);
    --writes_;
    if (!write_is_due_) return;
    again.unlock();
    write();
  });
  return Stored::not_yet;
}

std::vector<json> AuditManager::list(const AuditQuery& query) {
  static constexpr std::string_view kKindsInVhost[] = {"queue",  "exchange",        "binding",
                                                       "policy", "operator_policy", "retry_rule"};
  std::vector<Item> all;
  {
    const std::shared_lock lock(mutex_);
    for (const Lane& lane : lanes_) all.insert(all.end(), lane.items.begin(), lane.items.end());
  }
  std::ranges::sort(all, std::greater(), &AuditItem::id);
  std::map<std::string, bool> readable;  // by vhost
  const auto may_see = [&](const AuditItem& item) {
    const auto [known, is_new] = readable.try_emplace(item.vhost);
    if (is_new) {
      const std::shared_lock lock(core_.registry.mutex);
      const auto vhost = core_.registry.find_vhost(item.vhost);
      known->second = vhost && vhost->rights.contains(*query.reader);
    }
    // The older entries are those of another vhost, which had the same name.
    if (item.kind == "vhost" && item.action == "delete") known->second = false;
    return known->second && std::ranges::count(kKindsInVhost, item.kind) > 0;
  };
  const auto fits = [](const std::string& wanted, const std::string& is) {
    return wanted.empty() || wanted == is;
  };
  std::vector<json> found;
  for (const Item& item : all) {
    if (found.size() == query.limit) break;
    if ((query.reader && !may_see(*item)) || item->id >= query.before) continue;
    if (fits(query.vhost, item->vhost) && fits(query.user, item->user) &&
        fits(query.action, item->action) && item->is_about(query.kind, query.name))
      found.emplace_back(json::parse(item->text)).erase("routine");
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
