#pragma once

#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "tarrymq/io/allowed_hosts.h"
#include "tarrymq/links/definition.h"
#include "tarrymq/links/record.h"
#include "tarrymq/runtime/descriptor.h"
#include "tarrymq/runtime/task.h"

namespace tarry {

class LeadCheck;
class QueueHandle;

/// A link that the parameters and policies ask for.
struct WantedLink {
  std::string vhost, name;  // of the shovel or the upstream
  std::shared_ptr<const LinkDefinition> definition;
  std::string fault;  // If it is not empty, the link cannot run and may have no URIs.
  LinkRecord record;
  std::shared_ptr<QueueHandle> queue{};  // the federated one
  uint64_t set_revision = 0;             // of the upstream set that names it
  std::string second_owner{};  // If a set has changed it, this user's rights limit it too.
  bool trusted = false;        // Its owner is an administrator now.
  bool source_let_go = false;  // Its last run that consumed has closed the source in good order.
};

/// Port: what the links need of the broker. The links' thread calls it.
class LinkHost {
 public:
  virtual ~LinkHost() = default;
  /// Returns broker time, which does not follow steps of the system's clock.
  virtual uint64_t broker_ms() = 0;
  /// Is cheap, and changes whenever wanted_links() may.
  virtual uint64_t link_changes() = 0;
  virtual std::vector<WantedLink> wanted_links() = 0;
  /// These two do nothing if the shovel has been replaced. The first stores its progress, and runs
  /// `stored`, which may be empty, on any thread once that is durable.
  virtual void save_shovel(const WantedLink& shovel, Task stored) = 0;
  virtual void remove_shovel(const WantedLink& shovel) = 0;
  virtual bool keeps_dead_letters(const std::string& vhost, const std::string& queue) = 0;
  virtual std::shared_ptr<QueueHandle> find_queue(const std::string& vhost,
                                                  const std::string& name) = 0;
};

struct LinkOptions {
  AllowedHosts hosts;
  std::string node_name;
  uint64_t memory_bytes = 0;  // for the messages that links hold
  /// Serves a socket as a client with the rights of a LinkRecord::owner.
  std::function<void(Descriptor, std::string owner)> adopt;
  /// Asks to hold `count` sockets from now on, of which `local` have an adopted socket as their
  /// other end. Holding fewer is always allowed.
  std::function<bool(size_t count, size_t local)> hold_sockets;
  LeadCheck* lead_check = nullptr;  // It is null on a single node.
};

/// Runs all links on a thread of its own. Any other thread but a shard may call it.
class Links {
 public:
  /// `host` outlives the result.
  static Result<std::unique_ptr<Links>, std::string> start(LinkHost& host, LinkOptions options);
  virtual ~Links() = default;

  /// Looks for changes now and not at the next tick. A shard may call it too.
  virtual void wake() = 0;
  virtual std::vector<LinkStatus> list() = 0;
  /// `name` is the name of a shovel, or the id of a federation link.
  virtual bool restart(LinkStatus::Kind kind, const std::string& vhost,
                       const std::string& name) = 0;
  /// Ends all links for good. They wait up to `patience_ms` for what is in flight.
  virtual void begin_stop(int64_t patience_ms) = 0;
  /// Waits until they have ended.
  virtual void await_stop() = 0;
};

}  // namespace tarry
