#pragma once

#include <string>
#include <string_view>

#include "http/api/common.h"
#include "tarrymq/broker/management/imports.h"
#include "tarrymq/queue/failures.h"

// A line of an export is a message as a list shows it, with the further field `record`. That has
// what the other fields cannot say exactly. They still count, so a line can be edited.
namespace tarry::http {

/// `message` must still have its header.
Json record_json(const FoundMessage& message);

/// The error says what is wrong with the line. `label` is as in MessageRecord.
Result<ImportedMessage, std::string> read_exported(std::string_view line, uint64_t label);

}  // namespace tarry::http
