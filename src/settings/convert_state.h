#pragma once

#include <optional>

#include "settings/foreign_file.h"
#include "tarrymq/runtime/printable.h"

namespace tarry {

/// What the steps of a conversion share: the keys that are left, and the result so far.
class ConversionState {
 protected:
  struct Value {
    std::string text, key;
  };
  using Keys = std::map<std::string, std::string>;

  bool has(std::string_view key, std::string_view value) const {
    const auto found = file_.values.find(std::string(key));
    return found != file_.values.end() && found->second == value;
  }
  std::optional<std::string> take(std::string_view key) {
    auto node = file_.values.extract(std::string(key));
    return node ? std::optional(std::move(node.mapped())) : std::nullopt;
  }
  /// Takes `key` and the keys below it.
  Keys take_all(const std::string& key) {
    Keys taken;
    if (auto node = file_.values.extract(key)) taken.insert(std::move(node));
    for (auto at = file_.values.lower_bound(key + ".");
         at != file_.values.end() && at->first.starts_with(key + ".");)
      taken.insert(file_.values.extract(at++));
    return taken;
  }
  void remark(std::string_view key, std::string_view text) {
    remarks_.push_back(printable(key, 200) + ": " + printable(text));
  }
  bool is_set(std::string_view name) const { return settings_.contains(name); }
  std::string text_of(std::string_view name) const {
    return is_set(name) ? settings_.at(name).text : "";
  }
  /// Makes a remark instead if the setting cannot have the value.
  void set(std::string_view name, const std::string& foreign_value, std::string_view key);

  ForeignFile file_;
  std::map<std::string_view, Value> settings_;
  std::vector<std::string> remarks_;
};

void convert_oauth(ConversionState& state);

}  // namespace tarry
