#pragma once

// Words for the changes that the dry run of an import lists. They are in a header, because
// tarrymqctl prints them too, and links no module of the broker.

#include <algorithm>
#include <nlohmann/json.hpp>
#include <string>

#include "tarrymq/runtime/text.h"

namespace tarry::definition_words {

using nlohmann::json;

inline json field(const json& object, const std::string& key) {
  return object.contains(key) ? object[key] : json();
}
inline std::string text(const json& object, const char* key) {
  const json value = field(object, key);
  return value.is_string() ? value.get<std::string>() : "";
}
inline std::string shown(const json& value) {
  return value.is_null() ? "none" : value.dump(-1, ' ', false, json::error_handler_t::replace);
}

/// Returns words such as "policy 'p' in vhost '/'". An object without a section is a queue.
inline std::string label(const json& object) {
  const auto quoted = [&object](const char* key) { return "'" + text(object, key) + "'"; };
  std::string kind = text(object, object.contains("component") ? "component" : "section");
  std::ranges::replace(kind, '_', ' ');
  std::string words;
  if (object.contains("user")) {
    words = kind + " of user " + quoted("user") +
            (object.contains("exchange") ? " for exchange " + quoted("exchange") : "");
  } else if (object.contains("source")) {
    const json arguments = field(object, "arguments");
    words = "binding from " + quoted("source") + " to " + text(object, "destination_type") + " " +
            quoted("destination") + " with key " + quoted("routing_key") +
            (arguments.empty() ? "" : " and arguments " + shown(arguments));
  } else {
    if (kind.ends_with("ies")) kind.replace(kind.size() - 3, 3, "y");
    if (object.contains("section") && !object.contains("component") && kind.ends_with('s'))
      kind.pop_back();
    words = (kind.empty() ? "queue" : kind) + " " + quoted("name");
  }
  return words + (object.contains("vhost") ? " in vhost " + quoted("vhost") : "");
}

/// Adds words such as `priority 2 instead of 1` for each field that differs. Of a new object, it
/// adds the fields that say something.
inline void add_field_changes(const json& before, const json& after, bool is_new,
                              const std::string& prefix, std::string& words) {
  json keys = before.is_object() ? before : json::object();
  if (after.is_object()) keys.update(after);
  for (const auto& item : keys.items()) {
    const json from = field(before, item.key()), to = field(after, item.key());
    const std::string name = prefix + item.key();
    if (to == "(hidden)")
      add_listed(words, is_new || from == "" ? name + " (hidden)" : "another " + name);
    else if (name == "password_hash" && from == "(hidden)")
      add_listed(words, "it would lose its password");
    else if (is_new ? !to.empty() && to != false && to != "" : from != to)
      add_listed(words, name + " " + shown(to) + (is_new ? "" : " instead of " + shown(from)));
  }
}

/// Returns words such as "change user 'u': another password_hash" for an entry of `changes`.
inline std::string change(const json& entry) {
  const bool is_new = entry.at("before").is_null();
  std::string words;
  add_field_changes(entry.at("before"), entry.at("after"), is_new, "", words);
  return (is_new ? "create " : "change ") + label(entry) + (words.empty() ? "" : ": " + words);
}

}  // namespace tarry::definition_words
