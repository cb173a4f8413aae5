#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "tarrymq/runtime/result.h"
#include "tarrymq/storage/data_survey.h"

namespace tarry {

/// Says why `version`, such as 0.21 or 0.21.0, cannot take the data over, or returns "".
/// `cluster_format` is 0 on a single broker.
Result<std::string, std::string> obstacle_to_going_back(std::string_view version,
                                                        const DataSurvey& data,
                                                        uint32_t cluster_format);

}  // namespace tarry
