#include "tarrymq/runtime/zone_database.h"

#include <absl/time/internal/cctz/include/cctz/zone_info_source.h>

#include <algorithm>
#include <cstdlib>
#include <fstream>
#include <sstream>

#include "runtime/built_in_zones.h"
#include "tarrymq/runtime/lower_case.h"
#include "tarrymq/runtime/printable.h"

namespace tarry {
namespace {

using absl::time_internal::cctz::ZoneInfoSource;

class BuiltInZoneSource final : public ZoneInfoSource {
 public:
  explicit BuiltInZoneSource(std::string_view tzif) : rest_(tzif) {}
  size_t Read(void* into, size_t size) override {
    size = rest_.copy(static_cast<char*>(into), size);
    rest_.remove_prefix(size);
    return size;
  }
  int Skip(size_t size) override {
    rest_.remove_prefix(std::min(size, rest_.size()));
    return 0;
  }

 private:
  std::string_view rest_;
};

std::unique_ptr<ZoneInfoSource> open_zone(
    const std::string& name,
    const std::function<std::unique_ptr<ZoneInfoSource>(const std::string&)>& open_file) {
  for (const BuiltInZone& zone : built_in_zones())
    if (zone.name == name) return std::make_unique<BuiltInZoneSource>(zone.tzif);
  return open_file(name);
}

}  // namespace

ZoneDatabase::ZoneDatabase(const std::string& folder) {
  for (const BuiltInZone& zone : built_in_zones())
    zones_[in_lower_case(zone.name)].zone.name = zone.name;
  const std::string prefix = folder + '/';
  std::ifstream list(prefix + "tzdata.zi");
  std::string line, kind, target, name, version;
  list >> kind >> name >> version;  // "# version 2026a", or "# version unknown"
  if (!version.starts_with('2') || version <= built_in_zones_version()) return;
  while (std::getline(list, line)) {
    if (!line.starts_with("Z ") && !line.starts_with("L ")) continue;
    std::istringstream(line) >> kind >> target >> name;
    if (kind == "Z") name = target;
    zones_[in_lower_case(name)] = {{name, {}}, prefix + target};
  }
}

ZoneDatabase& ZoneDatabase::of_process() {
  const char* folder = std::getenv("TZDIR");  // NOLINT(concurrency-mt-unsafe): no thread sets any.
  static ZoneDatabase database(folder != nullptr && *folder == '/' ? folder
                                                                   : "/usr/share/zoneinfo");
  return database;
}

Result<const NamedZone*, std::string> ZoneDatabase::find(std::string_view name) {
  std::string key = in_lower_case(name);
  std::replace(key.begin(), key.end(), ' ', '_');
  const std::lock_guard lock(mutex_);
  if (const auto found = zones_.find(key); found != zones_.end()) {
    auto& [zone, newer_file, loaded] = found->second;
    loaded = loaded || (!newer_file.empty() && absl::LoadTimeZone(newer_file, &zone.rules)) ||
             absl::LoadTimeZone(zone.name, &zone.rules);
    if (loaded) return &zone;
  }
  const std::string city = '/' + key.substr(key.rfind('/') + 1);
  // Etc/GMT+1 is no advice for GMT+1, because it lies west of Greenwich.
  const auto like = std::find_if(zones_.begin(), zones_.end(), [&](const auto& other) {
    return other.first.ends_with(city) && !other.first.starts_with("etc/");
  });
  return "time_zone '" + printable(name, 64) + "' is unknown: use an IANA name such as " +
         (like == zones_.end() ? "Europe/Berlin or UTC" : like->second.zone.name);
}

}  // namespace tarry

// This replaces a weak symbol, which is how cctz is meant to be given embedded data.
absl::time_internal::cctz_extension::ZoneInfoSourceFactory
    absl::time_internal::cctz_extension::zone_info_source_factory = tarry::open_zone;
