#pragma once

#include <string>

#include "tarrymq/amqp/field_table.h"

namespace tarry {

/// Returns bytes that are equal for two tables exactly if FieldTable::equivalent holds for them.
/// The form of an empty table is empty. It is never stored, so it may change between releases.
std::string canonical_form(const FieldTable& table);

/// Appends the same for one value. The first byte is a type letter. An integer up to 2^63-1 becomes
/// `l`, and a timestamp `T`, each followed by the bytes of its int64_t.
void append_canonical_form(const FieldValue& field, std::string& out);

}  // namespace tarry
