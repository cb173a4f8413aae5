#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "tarrymq/storage/definition_store.h"

namespace tarry {

/// Returns the value that has been written for a key.
inline std::optional<std::string> stored_definition(DefinitionStore& store, std::string_view key) {
  for (const auto& [name, value] : store.read_all()) {
    if (name == key) return value;
  }
  return {};
}

}  // namespace tarry
