#pragma once

#include <string_view>

#include "session/connection_timers.h"
#include "tarrymq/session/vhost_port.h"

namespace tarry {

/// Closes a connection when its token ends, and takes a new token before that. Only a connection
/// that has logged in with a token has one.
class TokenWatch {
 public:
  TokenWatch(ConnectionImpl& connection, AccessPort& access, Login& login);

  /// Answers connection.update-secret.
  void renew(std::string_view token);
  /// Reports whether the connection was closed for want of a valid token.
  bool has_ended() const { return has_ended_; }

 private:
  void check_time();

  ConnectionImpl& connection_;
  AccessPort& access_;
  Login& login_;
  ConnectionTimer timer_;
  bool has_ended_ = false, has_warned_ = false;
};

}  // namespace tarry
