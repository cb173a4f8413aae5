#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <utility>
#include <vector>

#include "tarrymq/queue/trash.h"

namespace tarry {

/// Logs the messages that have left a trash before their time or could not enter it, and remembers
/// them for the overview. It goes by names, so it knows deleted queues too. The dropped messages of
/// a queue that exists are among that queue's figures instead. Its owner guards it.
class TrashLosses {
 public:
  /// `why` must be a literal.
  void add(const std::string& vhost, const std::string& queue, TrashLoss loss, uint64_t count,
           const char* why, uint64_t now_ms);
  /// Writes the lines that add() has held back, and forgets old losses.
  void tidy(uint64_t now_ms);
  bool empty() const { return by_vhost_.empty(); }
  void forget(const std::string& vhost) { by_vhost_.erase(vhost); }
  void forget(const std::string& vhost, const std::string& queue);
  void list(const std::string& vhost, std::vector<TrashFinding>& out) const;

 private:
  using Key = std::pair<std::string, TrashLoss>;  // The queue "" sums up those without a place.
  struct Sum {
    uint64_t count = 0, unlogged = 0;
    uint64_t last_ms = 0, next_line_ms = 0;
    const char* why = "";
  };
  using Sums = std::map<Key, Sum>;

  static Sums::iterator place_for(Sums& sums, const Key& key, uint64_t count);
  static std::string text_of(const Key& key, uint64_t count, const char* why);
  static void log_if_due(const std::string& vhost, Sums::value_type& one, uint64_t now_ms);

  std::map<std::string, Sums> by_vhost_;
};

}  // namespace tarry
