#pragma once

#include <map>
#include <mutex>

#include "tarrymq/runtime/ids.h"

namespace tarry {

class ConnectionHome;

/// The connections that are not read because of an alarm. Any thread may use it.
class StoppedPublishers {
 public:
  void add(ConnectionId id, ConnectionHome& home);
  void remove(ConnectionId id);
  /// Closes the newest, so that a new client can take its place. It is asynchronous, and repeating
  /// it meanwhile closes no other. Returns false if there is none.
  bool close_one();

 private:
  std::mutex mutex_;
  std::map<ConnectionId, ConnectionHome*> homes_;
};

}  // namespace tarry
