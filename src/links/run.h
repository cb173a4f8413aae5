#pragma once

#include <functional>
#include <map>
#include <memory>
#include <string>

#include "links/sockets.h"
#include "tarrymq/io/dialer.h"
#include "tarrymq/links/links.h"
#include "tarrymq/links/message.h"
#include "tarrymq/runtime/memory_pool.h"
#include "tarrymq/runtime/throttled_log.h"

namespace tarry::links {

/// This is for instants that a peer reads or sends. It can step, so it measures no duration.
int64_t time_of_day_ms();

/// What all links share. Like everything in this namespace, it belongs to the links' thread.
struct Shared {
  EventLoop& loop;
  LinkHost& host;
  const LinkOptions options;
  Sockets sockets{options.hold_sockets};
  Holdings runs{};
  /// The runs have shares of the first. The second is for messages larger than a share.
  MemoryPool shares{}, large{};
  ThrottledLog log{"links"};
  /// Reading the system's authorities takes long, so connections with the same files share them.
  std::map<std::string, std::weak_ptr<ssl_ctx_st>> tls{};
};

class Readers;

/// What the two ends share during one attempt of a link, from connecting to closing.
struct Run {
  Shared& shared;
  WantedLink& link;
  const LinkDefinition& definition;
  LinkStatus& status;
  const bool trusted;  // An administrator has declared the link.
  /// Lets the link look at its ends soon. They never call it directly, since it may destroy them.
  const std::function<void()> wake;
  Readers* const target_readers = nullptr;  // if the shovel can follow them

  /// A copy of a message that earlier runs could not hand over. The target must accept it before
  /// the source consumes, because each delivery may count towards a limit there.
  MessagePtr probe{};
  std::string failure{};
  bool finishing = false;  // The ends take nothing new.
  bool for_good = false;   // The failure needs a person, so the link does not try again.
  bool hurries = false;    // Events are lost until the next attempt, so that comes soon.
  bool done = false;       // The shovel has moved all that it should.

  std::unique_ptr<SocketPlace> take_socket(bool is_local = false);
  void fail(std::string why);
  /// Shows an error that does not end the run.
  /// If the error tells of a message, `brief` is the same without that.
  void note(const std::string& error, const std::string& brief = "");
  /// Returns the link's name for logs and connections, such as "shovel 'a' in vhost '/'".
  std::string label() const;
  /// Returns how to reach a host, with the checks of where a link may go.
  Result<DialTarget, std::string> dial_target(const LinkUri& uri);
};

/// Where a link's messages go.
class Target {
 public:
  virtual ~Target() = default;
  /// The source consumes only once this is true.
  virtual bool ready() const = 0;
  /// It reports the message's fate to the source, perhaps at once.
  virtual void take(MessagePtr message) = 0;
  virtual void tick(int64_t now_ms) = 0;
  /// Reports whether waiting could still settle a message.
  virtual bool busy() const = 0;
  /// Returns the oldest message if it has taken none at all, or has stopped taking them.
  virtual MessagePtr stuck_message() const { return nullptr; }
  /// Begins to close, and returns true once it has.
  virtual bool close() = 0;
};

}  // namespace tarry::links
