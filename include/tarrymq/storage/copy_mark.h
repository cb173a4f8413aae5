#pragma once

#include <string>

#include "tarrymq/storage/file_system.h"

// A backup, data that was set aside, and the data of a node that has left its cluster are copies:
// the broker that they come from may have gone on, and may still run (FORMAT.md "Copies").

namespace tarry {

class Store;

/// Marks a data directory as a copy, durably. It blocks.
[[nodiscard]] FileError set_copy_mark(FileSystem& files, const std::string& data_dir);

/// Says whether the store had the mark when it was opened. A later start or leader does not find
/// the mark, so whatever follows from it has to be stored during this start. Any thread.
bool is_copy(Store& store);

/// Removes the mark in the background. Call it once all that follows from it is durable. After a
/// crash the mark may still be there, so acting on it twice must do no harm. Any thread.
void clear_copy_mark(Store& store);

}  // namespace tarry
