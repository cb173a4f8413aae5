#pragma once

#include <cstdint>
#include <functional>
#include <string>

#include "tarrymq/storage/file_system.h"

namespace tarry {

enum class RestoreOutcome : uint8_t {
  restored,  // the broker reads its content at the next start
  left,      // it was read, but cannot be used
  error,     // a call failed; another run may succeed
};
using RestoreReport =
    std::function<void(RestoreOutcome, const std::string& path, const std::string& text)>;

/// Puts the `*.damaged` files of a data directory back into their logs (docs/troubleshooting.md),
/// and reports once for each of them. It takes the directory's lock and changes neither the journal
/// nor a file that a log uses. After a crash at any point, the broker can start and another run
/// finishes the work.
void restore_damaged_files(FileSystem& files, const std::string& data_dir,
                           const RestoreReport& report);

}  // namespace tarry
