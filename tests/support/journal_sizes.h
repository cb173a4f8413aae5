#pragma once

#include "tarrymq/storage/store.h"

namespace tarry {

/// Sends every write to its segment's files, as the broker does with large writes.
inline constexpr JournalSizes kNoJournal{.write_bytes = 0};
/// Makes a few short messages fill journal files, so that they are copied, written back and reused.
inline constexpr JournalSizes kTinyJournal{
    .write_bytes = 400, .file_bytes = 500, .kept_bytes = 1500};

}  // namespace tarry
