// Imports into a sandbox, and describes how that differs afterwards.
#include <algorithm>
#include <map>
#include <nlohmann/json.hpp>

#include "broker/auth/passwords.h"
#include "broker/definitions/risks.h"
#include "broker/definitions/sandbox.h"
#include "broker/moves/trashes.h"
#include "broker/policy/dead_letter_way.h"
#include "broker/policy/retry_info.h"
#include "broker/registry/registry_reader.h"
#include "broker/wording.h"
#include "tarrymq/broker/definition_words.h"
#include "tarrymq/broker/json_values.h"
#include "tarrymq/broker/management/audit.h"
#include "tarrymq/broker/management/definitions.h"
#include "tarrymq/broker/management/users.h"

namespace tarry {
namespace {

using nlohmann::json;

/// Returns null if there is no such field.
const json& field_of(const json& object, std::string_view key) {
  static const json none;
  const auto found = object.find(key);
  return found == object.end() ? none : *found;
}

/// Builds a list as text, because a JSON tree takes several times as much memory.
class ListText {
 public:
  explicit ListText(std::string& out) : out_(out) { out_ += '['; }
  void add(const json& entry) {
    out_.append(std::exchange(is_empty_, false) ? "" : ",").append(json_text(entry));
  }
  void end() { out_ += ']'; }

 private:
  std::string& out_;
  bool is_empty_ = true;
};

// -- The objects

/// Moves the fields that tell an entry of an export from all others into the result.
json take_identity(const std::string& section, json& entry) {
  json identity = section == "bindings" ? std::exchange(entry, json::object()) : json::object();
  for (const char* key : {"vhost", "name", "user", "exchange", "component"}) {
    if (!entry.contains(key) || (section == "schedules" && key == std::string_view("exchange")))
      continue;
    identity[key] = std::move(entry[key]);
    entry.erase(key);
  }
  identity["section"] = section;
  return identity;
}

/// Visits each object once, although an export has some things in two places.
void each_object(const Sandbox& sandbox, const std::function<void(json, json)>& visit) {
  each_definition(sandbox.core(), sandbox.management(),
                  [&](const std::string& section, json entry) {
                    if (field_of(entry, "component") == "operator_policy") return;
                    entry.erase("metadata");
                    json identity = take_identity(section, entry);
                    visit(std::move(identity), std::move(entry));
                  });
}

/// The answer often ends up in the log of a pipeline, which more people read than an export.
json without_secret(const json& identity, const std::string& key, const json& value) {
  const bool is_secret = key == "password_hash" || key == "payload" || key == "properties" ||
                         (key == "value" && field_of(identity, "component") != "vhost-limits");
  const bool is_absent = value.is_null() || (key == "password_hash" && value == "");
  return is_secret && !is_absent ? json(kHiddenSecret) : value;
}

using ObjectTexts = std::map<std::string, std::string>;  // the other fields by the identity

void add_to_summary(const json& change, ImportPreview& out) {
  auto& changes = (change["before"].is_null() ? out.created : out.replaced)[change["section"]];
  if (++changes.count <= ImportPreview::Changes::kShownMax)
    changes.shown.push_back(definition_words::change(change));
  out.digest += stable_hash(json_text(change));
}

void list_changes(const Sandbox& sandbox, const ObjectTexts& earlier, ImportPreview& out) {
  ListText list(out.json);
  each_object(sandbox, [&](json change, const json& after) {
    const auto found = earlier.find(json_text(change));
    const bool is_new = found == earlier.end();
    // A queue stays as it is, but its export names its type once the vhost has another default.
    if (!is_new && (change["section"] == "queues" || found->second == json_text(after))) return;
    const json before = is_new ? json::object() : json::parse(found->second, nullptr, false);
    json from = json::object(), to = json::object();
    for (const json* side : {&before, &after}) {
      for (const auto& item : side->items()) {
        const std::string& key = item.key();
        if (field_of(before, key) == field_of(after, key)) continue;
        from[key] = without_secret(change, key, field_of(before, key));
        to[key] = without_secret(change, key, field_of(after, key));
      }
    }
    change["before"] = is_new ? json() : std::move(from);
    change["after"] = std::move(to);
    list.add(change);
    add_to_summary(change, out);
    if (!is_new) out.digest += stable_hash(found->second);  // with the secrets that it hides
  });
  list.end();
}

/// Each import hashes a password with a new salt, which is no change worth telling.
void keep_matching_hashes(const Sandbox& sandbox, Definitions& definitions) {
  for (Defined<UserDefinition>& entry : definitions.users) {
    UserDefinition& wanted = entry.value;
    const auto user = sandbox.management().users->find(wanted.info.name);
    if (!wanted.password || !user || user->hashing_algorithm != wanted.info.hashing_algorithm ||
        !password_matches(user->password_hash, user->hashing_algorithm, *wanted.password))
      continue;
    wanted.info.password_hash = user->password_hash;
    wanted.password.reset();
  }
}

// -- The queues

template <class Value>
void put_if_set(json& object, const char* key, const std::optional<Value>& value) {
  if (value) object[key] = *value;
}

/// Returns what is in force, by the names of the keys of policies.
json settings_json(const QueueSettings& settings) {
  json out = json::object();
  put_if_set(out, "message-ttl", settings.message_ttl_ms);
  put_if_set(out, "expires", settings.expires_ms);
  put_if_set(out, "max-length", settings.max_length);
  put_if_set(out, "max-length-bytes", settings.max_length_bytes);
  put_if_set(out, "max-age", settings.max_age_ms);
  put_if_set(out, "stream-max-segment-size-bytes", settings.segment_bytes);
  put_if_set(out, "consumer-timeout", settings.consumer_timeout_ms);
  put_if_set(out, "delivery-limit", settings.delivery_limit);
  if (settings.max_length || settings.max_length_bytes) {
    out["overflow"] = settings.overflow == Overflow::drop_head            ? "drop-head"
                      : settings.overflow == Overflow::reject_publish_dlx ? "reject-publish-dlx"
                                                                          : "reject-publish";
  }
  if (!settings.dead_letter_exchange) return out;
  out["dead-letter-exchange"] = *settings.dead_letter_exchange;
  put_if_set(out, "dead-letter-routing-key", settings.dead_letter_routing_key);
  out["dead-letter-strategy"] =
      settings.dead_letter_at_least_once ? "at-least-once" : "at-most-once";
  return out;
}

/// The fields that a listing of queues has too mean the same as there.
json queue_state_json(const Registry& registry, const Vhost& vhost, const QueueEntry& entry,
                      const Resolved& resolved) {
  const QueueIdentity& identity = entry.identity();
  const QueueSettings& settings = resolved.settings;
  json out = json::object();
  const auto put_name = [&out](const char* key, std::string_view name) {
    if (!name.empty()) out[key] = name;
  };
  out["type"] = queue_type_name(identity.type);
  out["durable"] = entry.durable;
  out["auto_delete"] = identity.auto_delete;
  out["exclusive"] = identity.exclusive;
  out["arguments"] = to_json(entry.arguments);
  put_name("policy", name_of(entry.rules->policy));
  put_name("operator_policy", name_of(entry.rules->operator_policy));
  out["effective_policy_definition"] = to_json(entry.definition());
  if (resolved.rule && !resolved.rule->is_of_policy()) out["retry_rule"] = resolved.rule->info.name;
  out["retry_enabled"] = settings.retry_enabled;
  out["keeps_jobs"] = settings.keeps_jobs;
  put_if_set(out, "delivery_limit", settings.delivery_limit);
  put_name("dead_letter_queue", dead_letter_way(entry).queue());
  out["settings"] = settings_json(settings);
  if (settings.retry_enabled)
    out["retry"] = to_json(retry_info(registry, vhost, entry, entry).values);
  if (!resolved.flow.empty()) out["flow"] = to_json(resolved.flow);
  return out;
}

/// A new queue takes over the trash that a deleted one of its name has left.
json holdings_json(const Core& real, const QueueIdentity& queue, const QueueEntry* entry) {
  QueueNumbers numbers;
  uint64_t in_trash = 0;
  if (entry != nullptr) {
    numbers = entry->handle->figures().read();
    in_trash = numbers[Figure::trash_messages] + numbers[Figure::trash_discarded] +
               numbers[Figure::trash_pending];
  } else {
    for (const auto& part : real.trashes->find(queue.vhost, queue.name))
      in_trash += part->figures()[Figure::ready];
  }
  const uint64_t planned = numbers[Figure::planned], delayed = numbers[Figure::delayed];
  return {{"ready", numbers[Figure::ready]},
          {"unacknowledged", numbers[Figure::unacked]},
          {"waiting", delayed - std::min(delayed, planned)},
          {"planned", planned},
          {"dead_lettering", numbers[Figure::dead_lettering]},
          {"trash", in_trash}};
}

struct QueueState {
  std::string text;  // of its JSON
  QueueSettings settings;
};

void each_queue_state(
    const Sandbox& sandbox,
    const std::function<void(const Vhost&, const QueueEntry&, QueueState)>& visit) {
  const Registry& registry = sandbox.core().registry;
  for (const auto& [vhost_name, vhost] : *registry.vhosts) {
    for (const auto& [name, entry] : vhost->queues_by_name) {
      if (entry->identity().type == QueueType::holding) continue;
      const Resolved resolved = registry.resolve(entry->identity(), *entry);
      visit(*vhost, *entry,
            {json_text(queue_state_json(registry, *vhost, *entry, resolved)), resolved.settings});
    }
  }
}

using QueueStates = std::map<const QueueEntry*, QueueState>;  // An import deletes no entry.

void list_queues_affected(const Core& real, const Sandbox& sandbox, const QueueStates& earlier,
                          ImportPreview& out) {
  ListText list(out.json);
  each_queue_state(sandbox, [&](const Vhost& vhost, const QueueEntry& entry, const auto& after) {
    const QueueState* before = find_in(earlier, &entry);
    if (before && before->text == after.text) return;
    const QueueIdentity& identity = entry.identity();
    json row = json::object();
    row["vhost"] = identity.vhost;
    row["name"] = identity.name;
    row["before"] = before ? json::parse(before->text, nullptr, false) : json();
    row["after"] = json::parse(after.text, nullptr, false);
    row["risks"] = risks_between(before ? before->settings : after.settings, after.settings);
    {
      const RegistryReader reader(real);
      const auto queue = real.registry.find_queue(identity.vhost, identity.name);
      row["holds"] = holdings_json(real, identity, queue.get());
      if (before && queue)
        add_risks(real, *queue, vhost, before->settings, after.settings, out.risks);
    }
    list.add(row);
  });
  list.end();
}

}  // namespace

Result<ImportPreview, PeerError> dry_run_definitions(const Core& core,
                                                     std::shared_ptr<Definitions> definitions) {
  std::optional<Sandbox> sandbox;
  try {
    sandbox.emplace(core);
  } catch (const std::runtime_error& error) {
    return PeerError::soft(506, std::string("cannot begin a dry run: ") + error.what());
  }
  ObjectTexts objects;
  each_object(*sandbox, [&](const json& identity, const json& fields) {
    objects[json_text(identity)] = json_text(fields);
  });
  QueueStates queues;
  each_queue_state(*sandbox, [&](const Vhost&, const QueueEntry& entry, QueueState state) {
    queues[&entry] = std::move(state);
  });
  keep_matching_hashes(*sandbox, *definitions);

  ImportPreview out;
  out.skipped = sandbox->import(std::move(definitions)).skipped;
  out.json = "{\"skipped\":" + json_text(out.skipped) + ",\"changes\":";
  list_changes(*sandbox, objects, out);
  out.json += ",\"queues\":";
  list_queues_affected(core, *sandbox, queues, out);
  out.json += '}';
  return out;
}

}  // namespace tarry
