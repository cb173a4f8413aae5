#pragma once

#include <string>
#include <vector>

#include "storage/files/inventory.h"
#include "storage/segment/segment_survey.h"

// A mark in the data directory of a cluster's node remembers that it has lost stored bytes, until a
// leader has repaired it. The inventory cannot do that, because each start removes it.

namespace tarry {

inline constexpr const char* kLossMarkName = "needs-repair";

/// Compares the files with the inventory, and makes the mark if they have less or if `lost` is set.
/// Returns whether the directory has the mark, or an error line.
Result<bool, std::string> mark_losses(FileSystem& files, const std::string& data_dir,
                                      const Inventory& inventory,
                                      const std::vector<SurveyedSegment>& found, bool lost);
[[nodiscard]] FileError set_loss_mark(FileSystem& files, const std::string& data_dir);
bool has_loss_mark(FileSystem& files, const std::string& data_dir);
void clear_loss_mark(FileSystem& files, const std::string& data_dir);

}  // namespace tarry
