#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/runtime/result.h"
#include "tarrymq/storage/data_survey.h"

namespace tarry {

/// Returns a line for each thing in the data that `version`, such as 0.17 or 0.17.0, would refuse
/// or not run. It names the object and the remedy. `cluster_format` is 0 on a single broker.
Result<std::vector<std::string>, std::string> obstacles_to_going_back(std::string_view version,
                                                                      const DataSurvey& data,
                                                                      uint32_t cluster_format);

}  // namespace tarry
