#include "tarrymq/runtime/zone_database.h"

#include <algorithm>
#include <cstdlib>
#include <fstream>

#include "tarrymq/runtime/printable.h"
#include "tarrymq/runtime/text.h"

namespace tarry {

/// The lines are "Z ZONE ..." and "L ZONE ALIAS". Debian 13 has no files for old aliases.
ZoneDatabase::ZoneDatabase(const std::string& folder) {
  std::ifstream list(folder + "/tzdata.zi");
  for (std::string line; std::getline(list, line);) {
    if (!line.starts_with("Z ") && !line.starts_with("L ")) continue;
    const std::vector<std::string_view> words = split(line, " ");
    const std::string name(line[0] == 'L' ? words.back() : words[1]);
    zones_[in_lower_case(name)] = {{name, {}}, (folder + '/').append(words[1])};
  }
  zones_["utc"] = {{"UTC", absl::UTCTimeZone()}, "", true};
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
    auto& [zone, file, loaded] = found->second;
    loaded = loaded || absl::LoadTimeZone(file, &zone.rules);
    if (loaded) return &zone;
  }
  if (zones_.size() == 1) return std::string("time_zone: only UTC is known; install tzdata");
  const std::string city = '/' + key.substr(key.rfind('/') + 1);
  // Etc/GMT+1 is no advice for GMT+1, because it lies west of Greenwich.
  const auto like = std::find_if(zones_.begin(), zones_.end(), [&](const auto& other) {
    return other.first.ends_with(city) && !other.first.starts_with("etc/");
  });
  return "time_zone '" + printable(name, 64) + "' is unknown: use an IANA name such as " +
         (like == zones_.end() ? "Europe/Berlin or UTC" : like->second.zone.name);
}

}  // namespace tarry
