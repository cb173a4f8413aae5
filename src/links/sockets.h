#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <string>

#include "tarrymq/runtime/fair_share.h"

namespace tarry::links {

class Sockets;

/// The right to hold one socket.
class SocketPlace {
 public:
  SocketPlace(Sockets& sockets, std::string vhost, bool is_local)
      : sockets_(sockets), vhost_(std::move(vhost)), is_local_(is_local) {}
  SocketPlace(const SocketPlace&) = delete;
  SocketPlace& operator=(const SocketPlace&) = delete;
  ~SocketPlace();

 private:
  Sockets& sockets_;
  const std::string vhost_;
  const bool is_local_;
};
inline constexpr char kNoSocket[] =
    "no connection is left, and links may use only half of connections_max and must leave a tenth "
    "to clients";

/// Shares the sockets of the links among the vhosts. One that is refused within its equal share is
/// promised places, which stay free until its links try again. It belongs to the links' thread.
class Sockets {
 public:
  /// `hold` is LinkOptions::hold_sockets.
  explicit Sockets(std::function<bool(size_t count, size_t local)> hold) : hold_(std::move(hold)) {}

  /// Returns null if the vhost's links have all the sockets that they may have.
  std::unique_ptr<SocketPlace> take(const std::string& vhost, bool is_local, int64_t now_ms);
  size_t count() const { return held_.total(); }
  /// Returns a vhost that has to close a link for the sake of a promise, or "".
  std::string giving_way(int64_t now_ms);

 private:
  friend class SocketPlace;
  struct Promise {
    uint64_t count = 0;  // with those that the vhost holds
    int64_t until_ms = 0;
  };
  uint64_t owed() const;
  /// Asks whether the links could hold so many more, even if those are local.
  bool has_room(uint64_t more);

  const std::function<bool(size_t count, size_t local)> hold_;
  Holdings held_;
  size_t local_ = 0;  // the held sockets that lead to this broker
  std::map<std::string, Promise> promises_;
};

}  // namespace tarry::links
