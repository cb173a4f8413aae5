#pragma once

#include <boost/unordered/unordered_flat_map.hpp>
#include <mutex>
#include <string_view>
#include <vector>

#include "tarrymq/storage/definition_store.h"

namespace tarry {

/// Tracks the definitions whose last change is not durable yet, so that a repeated declaration
/// waits only for its own object. Any thread may call it.
class UnstoredKeys {
 public:
  /// Returns the value to pass to remove() once the batch is durable.
  std::vector<size_t> add(const DefinitionBatch& batch);
  void remove(const std::vector<size_t>& hashes);
  /// It may return true for a stored key, for example for a binding that differs from an unstored
  /// one only in its arguments.
  bool may_contain(std::string_view key) const;

 private:
  mutable std::mutex mutex_;
  boost::unordered_flat_map<size_t, size_t> changes_by_hash_;
};

}  // namespace tarry
