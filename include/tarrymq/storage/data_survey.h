#pragma once

#include <cstdint>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "tarrymq/runtime/result.h"

namespace tarry {

/// The parts of a data directory that decide its format.
struct DataSurvey {
  std::vector<std::pair<std::string, std::string>> definitions;  // keys and values, in key order
  std::set<uint64_t> with_transient_backlog;  // the ids of queues with the note of format 16
};

/// Reads the definitions and all ack logs. It blocks, changes no file and takes no lock, so a
/// broker may be running. It is in the library of the offline tools.
Result<DataSurvey, std::string> survey_data(const std::string& data_dir);

}  // namespace tarry
