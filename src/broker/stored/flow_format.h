#pragma once

// Flow settings, pauses, exceptions and lists of delays came with storage format 6 (flow-spec 44).
// An older release refuses their fields in a definition, but it stores any queue argument and
// ignores it. The same is true of the settings for jobs, which came with formats 12 and 13
// (job-spec 1).

#include <string_view>

#include "broker/core.h"

namespace tarry {

/// Returns 406 in a cluster that may still have a node of an older release.
Result<void, PeerError> check_flow_format(const Core& core);
Result<void, PeerError> check_flow_format(const Core& core, const FlowValues& values);

/// Returns true for the queue arguments that came with format 6.
bool needs_flow_format(std::string_view argument);
bool needs_flow_format(const FieldTable& arguments);
/// Returns true if a setting or a source of keys needs the marks of format 12.
bool needs_job_format(const FlowValues& values);
bool arguments_need_job_format(const FieldTable& arguments);
bool is_job_argument(std::string_view argument);
/// These are about the arguments that came with format 13.
bool is_id_argument(std::string_view argument);
bool has_id_arguments(const FieldTable& arguments);
/// Returns the queue's arguments without those that it ignores, which may include x-stream-source.
FieldTable heeded_arguments(const QueueEntry& entry);

}  // namespace tarry
