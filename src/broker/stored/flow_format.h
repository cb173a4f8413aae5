#pragma once

// Flow settings, pauses, exceptions and lists of delays came with storage format 6 (flow-spec 44).
// An older release refuses their fields in a definition, but it stores any queue argument and
// ignores it. The same is true of the settings for jobs, which came with formats 12 and 13
// (job-spec 1).

#include <string_view>

#include "broker/registry/registry.h"

namespace tarry {

/// Returns true if one of the queue's arguments came with format 6.
bool needs_flow_format(const FieldTable& arguments);
/// Returns true if a setting or a source of keys needs the marks of format 12.
bool needs_job_format(const FlowValues& values);
bool arguments_need_job_format(const FieldTable& arguments);
/// These are about the settings and arguments that came with format 13.
bool needs_id_format(const FlowValues& values);
bool has_id_arguments(const FieldTable& arguments);
/// Returns true if an older release stored the argument without knowing it (stored_arguments.h).
bool ignores_argument(const QueueEntry& entry, std::string_view argument);
/// Returns the queue's arguments without those that it ignores.
FieldTable heeded_arguments(const QueueEntry& entry);

}  // namespace tarry
