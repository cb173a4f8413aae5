#pragma once

#include <absl/time/time.h>

#include <map>
#include <mutex>
#include <string>
#include <string_view>

#include "tarrymq/runtime/result.h"

namespace tarry {

struct NamedZone {
  std::string name;
  absl::TimeZone rules;
};

/// The time zones that the file tzdata.zi in a folder lists. Any thread may use it. Only listed
/// names reach Abseil, which would open any path and remember every name.
class ZoneDatabase {
 public:
  explicit ZoneDatabase(const std::string& folder);
  /// Its folder is $TZDIR or /usr/share/zoneinfo.
  static ZoneDatabase& of_process();

  /// Ignores the case. The zone lives as long as the database.
  Result<const NamedZone*, std::string> find(std::string_view name);

 private:
  struct Listed {
    NamedZone zone;
    std::string file;
    bool loaded = false;
  };

  std::mutex mutex_;
  std::map<std::string, Listed> zones_;  ///< By the name in lower case.
};

}  // namespace tarry
