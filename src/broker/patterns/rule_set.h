#pragma once

#include <algorithm>
#include <bitset>
#include <climits>
#include <cstddef>
#include <cstdint>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "tarrymq/broker/pattern.h"

namespace tarry {

/// Returns true if `a` wins where both match: by its priority, and then by its name.
template <class Rule>
bool outranks(const Rule& a, const Rule& b) {
  if (a.info.priority != b.info.priority) return a.info.priority > b.info.priority;
  return a.info.name < b.info.name;
}

/// The policies or the retry rules of one vhost. A Rule has `info`, `pattern` and `clues`.
///
/// Each rule is filed under one of its pattern's clues, so that winner() tries only the patterns
/// whose clue occurs in the name. A rule without clues is tried on every name.
template <class Rule>
class RuleSet {
 public:
  using Shared = std::shared_ptr<const Rule>;

  RuleSet() = default;
  RuleSet(const RuleSet&) = delete;
  RuleSet& operator=(const RuleSet&) = delete;
  ~RuleSet() = default;

  /// These iterate over pairs of a name and a rule, in the order of the names.
  auto begin() const { return by_name_.begin(); }
  auto end() const { return by_name_.end(); }
  auto upper_bound(std::string_view name) const { return by_name_.upper_bound(name); }
  size_t size() const { return by_name_.size(); }
  bool empty() const { return by_name_.empty(); }

  Shared find(std::string_view name) const {
    const auto found = by_name_.find(name);
    return found == by_name_.end() ? nullptr : found->second;
  }

  /// Adds the rule, or replaces the one with its name.
  void put(const Shared& rule) {
    if (const Shared replaced = std::exchange(by_name_[rule->info.name], rule)) unfile(replaced);
    for (const std::string& text : rarest_clue(*rule)) {
      by_text_[text].insert(rule);
      if (!text.empty()) first_bytes_.set(static_cast<unsigned char>(text.front()));
    }
  }

  /// Returns the rule, or null if there was none.
  Shared erase(std::string_view name) {
    const auto found = by_name_.find(name);
    if (found == by_name_.end()) return nullptr;
    Shared erased = std::move(found->second);
    by_name_.erase(found);
    unfile(erased);
    return erased;
  }

  /// Returns the rule that outranks all others that match `name` and pass `filter`, or null.
  template <class Filter>
  Shared winner(std::string_view name, Filter filter) const {
    if (empty()) return nullptr;
    const Shared* best = nullptr;
    for (const Ranked* candidates : candidates_for(name)) {
      for (const Shared& rule : *candidates) {
        if (best != nullptr && !outranks(*rule, **best)) break;
        if (filter(*rule) && rule->pattern.matches(name)) best = &rule;
      }
    }
    return best == nullptr ? nullptr : *best;
  }
  Shared winner(std::string_view name) const {
    return winner(name, [](const Rule&) { return true; });
  }

 private:
  struct ByRank {
    bool operator()(const Shared& a, const Shared& b) const { return outranks(*a, *b); }
  };
  using Ranked = std::set<Shared, ByRank>;

  /// Returns the clue with the text that the fewest rules are filed under so far. Of several, it
  /// takes the one with the fewest rules under all its texts.
  const Pattern::Clue& rarest_clue(const Rule& rule) const {
    static const Pattern::Clue in_every_name{""};
    const Pattern::Clue* rarest = &in_every_name;
    std::pair<size_t, size_t> fewest{SIZE_MAX, SIZE_MAX};
    for (const Pattern::Clue& clue : rule.clues) {
      std::pair<size_t, size_t> count{SIZE_MAX, 0};
      for (const std::string& text : clue) {
        const auto filed = by_text_.find(text);
        const size_t rules = filed == by_text_.end() ? 0 : filed->second.size();
        count = {std::min(count.first, rules), count.second + rules};
      }
      if (count >= fewest) continue;
      fewest = count;
      rarest = &clue;
    }
    return *rarest;
  }

  void unfile(const Shared& rule) {
    const auto take_out = [&](std::string_view text) {
      const auto filed = by_text_.find(text);
      if (filed == by_text_.end()) return;
      filed->second.erase(rule);
      if (filed->second.empty()) by_text_.erase(filed);
    };
    take_out("");
    for (const Pattern::Clue& clue : rule->clues) std::ranges::for_each(clue, take_out);
  }

  std::vector<const Ranked*> candidates_for(std::string_view name) const {
    std::vector<const Ranked*> found;
    if (by_text_.begin()->first.empty()) found.push_back(&by_text_.begin()->second);
    const std::string lower = in_lower_case(name);
    for (size_t at = 0; at < lower.size(); ++at) {
      if (first_bytes_.test(static_cast<unsigned char>(lower[at])))
        add_prefixes_of(std::string_view(lower).substr(at), found);
    }
    std::sort(found.begin(), found.end());
    found.erase(std::unique(found.begin(), found.end()), found.end());
    return found;
  }

  /// Every prefix of `text` that is a key is also a prefix of the last key that is not above
  /// `text`.
  void add_prefixes_of(std::string_view text, std::vector<const Ranked*>& found) const {
    while (!text.empty()) {
      auto nearest = by_text_.upper_bound(text);
      if (nearest == by_text_.begin()) return;
      const std::string& key = (--nearest)->first;
      auto shared = static_cast<size_t>(std::ranges::mismatch(key, text).in1 - key.begin());
      if (shared > 0 && shared == key.size()) {
        found.push_back(&nearest->second);
        --shared;
      }
      text = text.substr(0, shared);
    }
  }

  std::map<std::string, Shared, std::less<>> by_name_;
  std::map<std::string, Ranked, std::less<>> by_text_;
  std::bitset<UCHAR_MAX + 1> first_bytes_;  // of all texts that were ever filed
};

}  // namespace tarry
