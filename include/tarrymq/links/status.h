#pragma once

#include <cstdint>
#include <optional>
#include <string>

#include "tarrymq/runtime/private_log.h"

namespace tarry {

/// What one end of a link is attached to.
struct LinkPlace {
  std::optional<std::string> queue{}, exchange{}, key{};
  bool operator==(const LinkPlace&) const = default;
};

/// What a link shows of itself. It holds no password. Instants are broker time in milliseconds,
/// which LinkOperations::list() converts to the time of day, and 0 stands for none.
struct LinkStatus {
  /// A delivery to a URL is a shovel.
  enum class Kind : uint8_t { shovel, federation };
  enum class State : uint8_t { starting, running, terminated };
  struct End {
    std::string uri, protocol;  // amqp091, local or http
    LinkPlace place;
    std::string path{};  // of a URL. It may be a secret, so `uri` ends before it.
  };

  Kind kind = Kind::shovel;
  std::string vhost, name;  // of the shovel or the upstream
  std::string id;           // eight hexadecimal digits
  End source, target;       // The target of a federation link is its queue here.
  std::string consumer_tag, ack_mode, owner;

  State state = State::starting;
  bool paused = false, held = false;  // A link that is held (LinkRecord) counts as paused too.
  std::string reason;       // why it is terminated
  std::string waiting_for;  // why a running link moves nothing now, such as "consumers"
  /// "running", "flow" while it waits to publish again, or "blocked" during the target's alarm.
  std::string blocked_status = "running";
  std::string last_error;
  LogPrivacy error_privacy{};  // Without a brief text, the error tells nothing of a message.
  uint64_t changed_ms = 0, last_error_ms = 0, next_attempt_ms = 0, connected_since_ms = 0,
           last_message_ms = 0;

  /// A shovel that ends by itself has yet to take, and to settle, this many messages.
  std::optional<uint64_t> remaining, remaining_unacked;
  uint64_t pending = 0;    // taken from the source and not settled
  uint64_t forwarded = 0;  // accepted by the target
  uint64_t drained = 0;    // put into a federation link's queue by as-is shovels that have ended
  uint64_t returned = 0;   // attempts that were unroutable or nacked, or requests that failed
  uint64_t refused = 0;    // messages that the target will never accept
  double rate = 0;         // messages forwarded in a second
  bool is_failing = false;  // The latest request of a webhook has failed, or its breaker is open.
  /// The ready and waiting messages of its source, if that is a queue of the link's own vhost.
  std::optional<uint64_t> backlog{};
};

}  // namespace tarry
