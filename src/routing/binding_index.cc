#include "routing/binding_index.h"

#include <algorithm>
#include <string>

#include "routing/destination_set.h"
#include "routing/steady_map.h"

namespace tarry {

std::optional<PeerError> BindingIndex::check(std::string_view, const FieldTable&) const {
  return std::nullopt;
}

uint64_t BindingIndex::extra_claim_bytes(const BindingView&) const { return 0; }

namespace {

class DirectIndex : public BindingIndex {
 public:
  Place add(const BindingView& binding) override {
    Keys::Entry& entry = by_key_.find_or_add(binding.key);
    entry.value.add(binding.to);
    return &entry;
  }

  void remove(const BindingView& binding, Place place) override {
    auto& entry = *static_cast<Keys::Entry*>(place);
    entry.value.remove(binding.to);
    if (entry.value.empty()) by_key_.erase(entry);
  }

  void match(const RoutedMessage& message, RouteMatches& out) const override {
    const auto keys = message.keys();
    if (keys.size() > 8 * by_key_.size()) [[unlikely]] {
      // A message with many CC keys may pass many small exchanges.
      by_key_.for_each([&](const Keys::Entry& entry) {
        if (std::binary_search(keys.begin(), keys.end(), entry.key)) entry.value.append_to(out);
      });
      return;
    }
    for (const std::string_view key : keys) {
      if (const auto* entry = by_key_.find(key)) entry->value.append_to(out);
    }
  }

 private:
  using Keys = SteadyMap<std::string, DestinationSet>;
  Keys by_key_;
};

class FanoutIndex : public BindingIndex {
 public:
  Place add(const BindingView& binding) override {
    all_.add(binding.to);
    return nullptr;
  }
  void remove(const BindingView& binding, Place) override { all_.remove(binding.to); }
  void match(const RoutedMessage&, RouteMatches& out) const override { all_.append_to(out); }

 private:
  DestinationSet all_;
};

}  // namespace

std::unique_ptr<BindingIndex> make_direct_index() { return std::make_unique<DirectIndex>(); }
std::unique_ptr<BindingIndex> make_fanout_index() { return std::make_unique<FanoutIndex>(); }

}  // namespace tarry
