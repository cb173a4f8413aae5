#pragma once

#include <algorithm>
#include <cmath>
#include <set>

#include "tarrymq/io/texts.h"
#include "tarrymq/links/definition.h"

namespace tarry::links {

/// Reads the keys of a parameter, and collects what is wrong with them. Null counts as missing.
class KeyReader {
 public:
  explicit KeyReader(const FieldTable& table) : table_(table) {}

  /// `old_key` is the name that the key once had.
  const FieldValue* find(const std::string& key, const std::string& old_key = {}) {
    const FieldValue* found = nullptr;
    for (const std::string& name : {old_key, key}) {
      const FieldValue* value = name.empty() ? nullptr : table_.find(name);
      if (value) read_.insert(name);
      if (value && value->type != 'V') found = value;
    }
    return found;
  }
  void fault(const std::string& key, const std::string& what) {
    faults_ += (faults_.empty() ? "'" : "; '") + key + "' " + what;
  }

  bool has_faults() const { return !faults_.empty(); }

  std::optional<std::string> name(const std::string& key, bool may_be_empty = true) {
    const FieldValue* value = find(key);
    if (!value) return std::nullopt;
    if (!value->text() || value->text()->size() > 255)
      fault(key, "must be a string of at most 255 bytes");
    else if (value->text()->empty() && !may_be_empty)
      fault(key, "must not be empty");
    return value->text() ? *value->text() : "";
  }
  bool flag(const std::string& key, const std::string& old_key = {}) {
    const FieldValue* value = find(key, old_key);
    if (value && !value->boolean()) fault(key, "must be true or false");
    return value && value->boolean().value_or(false);
  }
  std::optional<int64_t> milliseconds(const std::string& key, double min_s) {
    const FieldValue* value = find(key);
    if (!value) return std::nullopt;
    const auto* fraction = std::get_if<double>(&value->value);
    const double seconds =
        fraction ? *fraction : static_cast<double>(value->integer().value_or(-1));
    if (seconds >= min_s && seconds <= 1e9) return static_cast<int64_t>(std::ceil(seconds * 1000));
    fault(key, std::string(min_s == 0 ? "must be 0 or more" : "must be more than 0") +
                   " seconds, or a duration such as 1m30s");
    return std::nullopt;
  }
  FieldTable table(const std::string& key, const std::string& old_key = {}) {
    const FieldValue* value = find(key, old_key);
    if (value && value->table()) return *value->table();
    // RabbitMQ exports an empty object as an empty list.
    if (value && !(value->array() && value->array()->empty())) fault(key, "must be an object");
    return {};
  }
  /// Takes a string or a list of strings.
  std::vector<std::string> texts(const std::string& key) {
    const FieldValue* value = find(key);
    if (!value) return {};
    std::vector<std::string> all;
    const FieldArray list = value->array() ? *value->array() : FieldArray{*value};
    for (const FieldValue& one : list) {
      if (one.text()) all.push_back(*one.text());
    }
    if (all.empty() || all.size() < list.size())
      fault(key, "must be a string, or a list of strings that is not empty");
    return all;
  }

  /// One bad URI of a list does not stop the others.
  std::vector<LinkUri> uris(const std::string& key, const std::string& vhost, bool may_be_url) {
    if (!find(key)) fault(key, "is missing");
    std::vector<LinkUri> all;
    std::string error;
    for (const std::string& text : texts(key)) {
      auto uri = LinkUri::parse(text);
      if (!uri) {
        error = uri.error();
        continue;
      }
      if (!uri->vhost) uri->vhost = uri->scheme == LinkUri::Scheme::local ? vhost : "/";
      all.push_back(std::move(*uri));
    }
    if (all.empty() && !error.empty()) fault(key, "is not valid: " + error);
    const auto urls = std::ranges::count(all, LinkUri::Scheme::http, &LinkUri::scheme);
    if (urls > 0 && !may_be_url) fault(key, "must begin with amqp:// or amqps://");
    if (urls > 0 && urls < std::ssize(all)) fault(key, "must not mix URLs and brokers");
    return all;
  }

  Result<LinkDefinition, std::string> finish(LinkDefinition definition) {
    for (const auto& entry : table_.entries) {
      if (!read_.contains(entry.first)) fault(peer_text(entry.first), "is not a known key");
    }
    if (!faults_.empty()) return faults_;
    return definition;
  }

 private:
  const FieldTable& table_;
  std::set<std::string> read_;
  std::string faults_;
};

}  // namespace tarry::links
