#pragma once

#include <cstdint>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "tarrymq/runtime/result.h"

namespace tarry {

/// The parts of a data directory that decide which releases can use it.
struct DataSurvey {
  std::vector<std::pair<std::string, std::string>> definitions;  // keys and values, in key order
  std::set<uint64_t> logs;             // the ids of the queues and trashes that have one
  std::set<uint64_t> discarding_logs;  // those with an event of format 15
  std::set<uint64_t> keeping_logs;     // those with a note that keeps transient records
  bool is_copy = false;                // See copy_mark.h.
};

/// Reads the definitions and all ack logs. It blocks, changes no file and takes no lock, so a
/// broker may be running. It is in the library of the offline tools.
Result<DataSurvey, std::string> survey_data(const std::string& data_dir);

}  // namespace tarry
