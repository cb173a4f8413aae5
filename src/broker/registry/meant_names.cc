#include "broker/registry/meant_names.h"

#include <shared_mutex>

#include "tarrymq/runtime/retry_names.h"

namespace tarry {

std::string meant_queue(const Vhost& vhost, std::string_view name) {
  if (!has_line_end(name) || vhost.find_queue(name)) return std::string(name);
  if (is_companion_name(name) && vhost.find_queue(companion_owner(name))) return std::string(name);
  return without_line_ends(name);
}

std::string meant_queue(Registry& registry, std::string_view vhost, std::string_view name) {
  if (!has_line_end(name)) return std::string(name);
  std::shared_lock lock(registry.mutex);
  const auto found = registry.find_vhost(vhost);
  return found ? meant_queue(*found, name) : without_line_ends(name);
}

void resolve_ends(Registry& registry, std::string_view vhost, BindingSpec& binding) {
  binding.source = without_line_ends(binding.source);
  binding.destination = binding.destination_is_queue
                            ? meant_queue(registry, vhost, binding.destination)
                            : without_line_ends(binding.destination);
}

}  // namespace tarry
