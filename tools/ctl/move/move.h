// The parts of `tarrymqctl move_from`. "There" is the old broker, which they only read, and "here"
// is the new one. They keep no state outside this broker, so a move can be interrupted at any time.
#pragma once

#include <map>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "ctl/command.h"

namespace ctl {

/// The name of the upstream, and the start of the names of the policies, shovels and consumers.
constexpr const char* kMoveName = "tarry.move";

using QueuePlace = std::pair<std::string, std::string>;  // the vhost and the name
using Queues = std::map<QueuePlace, Json>;

/// How this broker reaches the old one.
struct OldAddress {
  std::string server, query;  // what stands before and after the vhost in a URI

  std::string uri(const std::string& vhost) const { return server + "/" + encode(vhost) + query; }
};

inline bool is_of_move(const std::string& name) {
  return name == kMoveName || name.starts_with(std::string(kMoveName) + ".");
}

inline QueuePlace place_of(const Json& queue) {
  return {text_at(queue, "vhost"), text_at(queue, "name")};
}

/// Returns what a queue's argument x-KEY or else its policy sets, or null.
inline Json setting_of(const Json& queue, const std::string& key) {
  const Json argument = at_path(queue, "arguments.x-" + key);
  const Json policy = at_path(queue, "effective_policy_definition." + key);
  if (argument.is_number() && policy.is_number()) return std::min(argument, policy);
  return argument.is_null() ? policy : argument;
}

/// Returns whether a queue's messages expire into an exchange.
inline bool expires_onward(const Json& queue) {
  return setting_of(queue, "message-ttl").is_number() &&
         setting_of(queue, "dead-letter-exchange").is_string();
}

/// Returns the part of the old broker's definitions that is to be imported here, and adds a remark
/// for what it leaves out.
Json definitions_to_copy(const Json& there, const Json& here, const VhostFilter& vhosts,
                         std::vector<std::string>& remarks);

/// Federates all queues of these vhosts, and changes only what is not so yet.
void set_up_links(Client& here, const OldAddress& old, const std::set<std::string>& vhosts);
/// Starts a shovel that moves what these queues hold there, and then deletes itself.
void start_shovels(Client& here, const OldAddress& old, const std::vector<QueuePlace>& queues);
/// Returns the name of that shovel.
std::string shovel_name(const std::string& queue);
/// Removes all that the functions above have set up.
void remove_links(Client& here, const VhostFilter& vhosts);

/// Returns commands that give retries to the queues into which these wait queues lead.
std::vector<std::string> retry_proposals(const Json& definitions, const Queues& queues,
                                         const std::set<QueuePlace>& wait_queues);

}  // namespace ctl
