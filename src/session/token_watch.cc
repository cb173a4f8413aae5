#include "session/token_watch.h"

#include "session/connection_impl.h"
#include "session/rights_sweep.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/printable.h"

namespace tarry {

TokenWatch::TokenWatch(ConnectionImpl& connection, AccessPort& access, Login& login)
    : connection_(connection),
      access_(access),
      login_(login),
      timer_(connection, [this] { check_time(); }) {
  timer_.schedule_in(0);
}

void TokenWatch::check_time() {
  constexpr int64_t kWarningMs = 60'000;
  constexpr int64_t kLookMs = 600'000;  // Somebody may set the system's clock.
  if (connection_.released()) return;
  const auto left_ms = static_cast<int64_t>(login_.token_ends_ms -
                                            connection_.shard().clock().system_now().floor_ms());
  if (left_ms > kWarningMs) return timer_.schedule_in(std::min(left_ms - kWarningMs, kLookMs));
  const std::string subject = "the token of user '" + printable(login_.user) + "'";
  if (left_ms <= 0) {
    has_ended_ = true;
    log_for("session")->warn("{}: connection closed: {} has expired", connection_.name(), subject);
    return connection_.close(reply::connection_forced,
                             subject + " has expired; connect again with a new one");
  }
  if (!std::exchange(has_warned_, true)) {
    log_for("session")->warn(
        "{}: {} ends in {} s, and the connection with it, unless the client renews it with "
        "connection.update-secret",
        connection_.name(), subject, (left_ms + 999) / 1000);
  }
  timer_.schedule_in(left_ms);
}

void TokenWatch::renew(std::string_view token) {
  const auto answered = [this](const Result<Login, PeerError>& renewed) {
    if (!renewed) {
      has_ended_ = true;
      connection_.fail(nullptr, renewed.error(), method_id::connection_update_secret);
    } else if (connection_.running()) {
      login_.token = renewed->token;
      login_.token_ends_ms = renewed->token_ends_ms;
      has_warned_ = false;
      timer_.schedule_in(0);
      RightsSweep::start(connection_);
      connection_.after_jobs([this] {
        if (connection_.running()) connection_.send(0, method::ConnectionUpdateSecretOk{});
      });
    }
    connection_.end_wait();
  };
  connection_.begin_wait();
  access_.renew(login_, connection_.vhost().name(), std::string(token),
                connection_.while_alive(answered));
}

}  // namespace tarry
