#include "tarrymq/broker/going_back.h"

#include <algorithm>

#include "broker/stored/definition_codec.h"
#include "broker/stored/stored_ttls.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/printable.h"
#include "tarrymq/runtime/version.h"
#include "tarrymq/runtime/whole_number.h"

namespace tarry {
namespace going_back {

std::optional<uint32_t> minor_number(std::string_view version) {
  if (!version.starts_with("0.")) return std::nullopt;
  version.remove_prefix(2);
  return whole_number<uint32_t>(version.substr(0, version.find('.')));
}

/// Returns the newest format that a version reads as this one writes it, or 0 if there is none.
uint32_t format_of_version(uint32_t minor) { return minor >= 22 ? 16 : minor == 21 ? 15 : 0; }

bool spares_a_backlog(const std::pair<std::string, std::string>& stored) {
  const auto read = definition::decode(stored.first, stored.second);
  if (!read || read->key.kind != definition::Kind::parameter) return false;
  const auto parameter = definition::object_from<ParameterInfo>(read->key.parts, read->table);
  const auto ttls = StoredTtls::parse(parameter.value_json);
  return parameter.component == StoredTtls::kComponent && ttls && !ttls->earlier.empty();
}

}  // namespace going_back

Result<std::string, std::string> obstacle_to_going_back(std::string_view version,
                                                        const DataSurvey& data,
                                                        uint32_t cluster_format) {
  using namespace going_back;
  const auto minor = minor_number(version);
  if (!minor || minor > minor_number(kVersion)) {
    return {kAsError,
            fmt::format("expected a version up to {}, got '{}'", kVersion, printable(version))};
  }
  const bool protects_backlog =
      data.keeps_transient_backlog || std::ranges::any_of(data.definitions, spares_a_backlog);
  const uint32_t format = std::max(cluster_format, protects_backlog ? 16U : 15U);
  if (format <= format_of_version(*minor)) return {kAsValue, ""};
  return {kAsValue, fmt::format("Version 0.{} cannot use this data, which has the format {}. To go "
                                "back, restore the backup from before the upgrade.",
                                *minor, format)};
}

}  // namespace tarry
