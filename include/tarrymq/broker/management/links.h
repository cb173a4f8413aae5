#pragma once

#include "tarrymq/broker/management.h"
#include "tarrymq/links/status.h"

namespace tarry {

/// Shovels and federation links. They are defined and deleted through their parameters.
class LinkOperations {
 public:
  virtual ~LinkOperations() = default;
  /// Returns the links in the order of vhost and name. It waits for the thread of the links, so a
  /// shard must not call it.
  virtual std::vector<LinkStatus> list(const Scope& scope) = 0;
  /// Restarts the shovel with this name, or the federation link with this id. It returns false if
  /// there is none, and waits as list() does.
  virtual bool restart(LinkStatus::Kind kind, const std::string& vhost,
                       const std::string& name) = 0;
  /// Answers when the change is durable, with 404 if there is no such shovel, or with 409 if it is
  /// in that state already.
  virtual void set_paused(std::string vhost, std::string shovel, bool paused,
                          Answer<void> answer) = 0;
  /// Says how many links are paused because the data is a copy, and what to do. It is "" if none
  /// is.
  virtual std::string held_warning(const Scope& scope) = 0;
  /// Ends that pause in a vhost, or in all for "". It answers with the number of shovels,
  /// upstreams and schedules that may run now, when that is durable.
  virtual void resume_held(std::string vhost, Answer<uint64_t> answer) = 0;
  /// Returns the parameter of a shovel without its passwords and secrets. The paths of its URLs are
  /// left out too if there is a `reader` who is not its owner. The reader "" owns nothing.
  virtual std::optional<ParameterInfo> find_shovel(const std::string& vhost,
                                                   const std::string& name,
                                                   const std::optional<std::string>& reader) = 0;
};

}  // namespace tarry
