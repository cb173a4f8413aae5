#pragma once

#include <cstdint>
#include <set>
#include <string>
#include <vector>

#include "storage/replication/change_log.h"

namespace tarry {

/// Asks a leader's followers, one after the other, for bytes that are damaged in its own files.
/// Only one thread at a time may use it.
class FollowerFetch {
 public:
  enum class Outcome : uint8_t { arrived, waiting, nobody_left };

  explicit FollowerFetch(ChangeLog& log) : log_(log) {}

  /// Appends one to `bytes` bytes to `out`, which the caller has to verify. It blocks briefly.
  /// After `waiting`, call it again with the same arguments.
  Outcome get(const Change& wanted, uint32_t bytes, std::vector<std::byte>& out);
  /// Says that the last bytes were damaged too, so that the next call asks another follower.
  void reject() { useless_.insert(asked_.member); }
  /// Returns the text for the read alarm while get() says `waiting`.
  static std::string waiting_text(const std::string& damage) {
    return damage + ", and no follower has sent its copy yet";
  }

 private:
  /// Returns false if no follower could be asked.
  bool ask(const Change& wanted, uint32_t bytes);

  ChangeLog& log_;
  ChangeLog::Fetch asked_;
  int waits_ = 0;  // for the present answer
  std::set<std::string> useless_, silent_;
};

/// Replaces a range of a damaged or missing body file with a follower's.
class BodyRepair final : public DamageRepair {
 public:
  BodyRepair(ChangeLog& log, BodyReference body, uint32_t offset, uint32_t bytes);
  std::string run(const std::string& damage) override;

 private:
  [[nodiscard]] FileError write(const std::string& path);

  const ChangeLog::Parts& store_;
  const BodyReference body_;
  FollowerFetch fetch_;
  const uint32_t offset_, size_;
  std::vector<std::byte> bytes_;
};

}  // namespace tarry
