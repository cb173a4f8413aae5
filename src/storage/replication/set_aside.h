#pragma once

#include <functional>
#include <string>

#include "storage/files/data_directory.h"
#include "storage/segment/segment_files.h"

// Keeps data that a node has to give up, so that an operator can still get at it.

namespace tarry {

/// Writes a copy of the first bytes of a segment's streams below `set-aside/originals`, unless one
/// is there already. Returns "" or an error line.
std::string set_segment_aside(FileSystem& files, const std::string& data_dir, SegmentFiles& segment,
                              uint32_t records_bytes, uint32_t acks_bytes);
/// Moves a body file there. Returns "" or an error line.
std::string set_body_aside(FileSystem& files, const std::string& data_dir, BodyReference body);
/// Has `copy` make a copy of the definitions there, in a directory that does not exist yet. Both
/// return "" or an error line.
std::string set_definitions_aside(FileSystem& files, const std::string& data_dir,
                                  const std::function<std::string(const std::string&)>& copy);

}  // namespace tarry
