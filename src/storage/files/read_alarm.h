#pragma once

#include <cstdint>
#include <map>
#include <mutex>
#include <string>

namespace tarry {

/// The pause before the next attempt after `failures` failed ones in a row: 50 ms, doubling up to
/// 5 s.
int64_t retry_pause_ms(uint32_t failures);

/// The alarm that is on while stored data cannot be read. Unlike the disk alarm it does not block
/// publishers, because writes may still work. Any thread may call it.
class ReadAlarm {
 public:
  /// Records and logs that the reads of `reader` fail. `why` names the file and the cause.
  void raise(const void* reader, std::string why);
  /// Records that `reader` reads again or is about to be destroyed.
  void clear(const void* reader);
  /// Returns one of the current failures and how many others there are, or "" if there is none.
  std::string text() const;
  /// Names a call that has failed, or is "". A reader may also wait for a follower or a newer
  /// program.
  std::string failed_call() const;

 private:
  mutable std::mutex mutex_;
  std::map<const void*, std::string> failures_;
};

}  // namespace tarry
