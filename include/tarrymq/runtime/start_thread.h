#pragma once

#include <string>
#include <system_error>
#include <thread>
#include <utility>

#include "tarrymq/runtime/result.h"

namespace tarry {

/// Starts a thread, or returns the reason why the system refused one. Code that starts a thread
/// while the broker serves clients uses this, because std::thread throws in that case.
template <class Work>
Result<std::thread, std::string> start_thread(Work work) {
  try {
    return std::thread(std::move(work));
  } catch (const std::system_error& error) {
    return {kAsError, "cannot start a thread: " + error.code().message()};
  }
}

}  // namespace tarry
