#pragma once

#include <string>

#include "storage/inventory.h"

// A node of a cluster starts as a follower, which removes the inventory. If files have vanished or
// shrunk since a clean stop, a mark remembers that until a leader has repaired the node.

namespace tarry {

inline constexpr const char* kLossMarkName = "needs-repair";

/// Compares the files with the inventory, and makes the mark if they have less. Returns whether the
/// directory has the mark, or an error line.
Result<bool, std::string> mark_losses(FileSystem& files, const std::string& data_dir,
                                      const Inventory& inventory);
bool has_loss_mark(FileSystem& files, const std::string& data_dir);
void clear_loss_mark(FileSystem& files, const std::string& data_dir);

}  // namespace tarry
