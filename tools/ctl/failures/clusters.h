// Lets top, find and list_failures look at the clusters behind several addresses.
#pragma once

#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "ctl/command.h"

namespace ctl {

/// With one address, it only passes the session on, and a failure ends the command at once.
class Clusters {
 public:
  /// Both must outlive it.
  Clusters(Session& session, const VhostFilter& vhosts);

  bool are_several() const { return !places_.empty(); }
  /// Asks all addresses at once which cluster they lead to. `patience_s` applies without --timeout,
  /// and its default outlasts the time for which a node without a leader holds a request.
  void identify(int patience_s = 12);
  /// Calls `look` once for each cluster that has the vhost and has not failed since identify().
  void each(const std::function<void(Session&)>& look);
  /// Returns an item in the form of /api/attention for each address that has failed or shows no
  /// vhost.
  Json failures() const;
  /// Names those addresses, and throws Failure if any has failed or no cluster has the vhost.
  void finish() const;

 private:
  struct Place {
    Session session;
    std::string id = {}, name = {};
    bool chosen = false, lacks_access = false;
    std::optional<Failure> failure = {};

    void attempt(const std::function<void()>& work);
    void identify(Client& client, const VhostFilter& vhosts);
  };

  Session& session_;
  const VhostFilter& vhosts_;
  std::vector<Place> places_;
};

/// If the session is one of several, it adds the fields cluster and uri to each row.
void mark_rows(const Session& session, Json& rows);
/// Does the same for messages, and turns each id into ID@CLUSTER, as clusters have equal ids.
void mark_messages(const Session& session, Json& messages);
/// Returns an id or a list of ids without @CLUSTER. Throws Failure if one names another cluster.
Json plain_ids(Session& session, Json ids);
/// Returns the start of a command for the session's cluster, without the password.
std::string command_for(const Session& session);
/// If the session is one of several, it says where its ids are valid.
void say_address(const Session& session);

}  // namespace ctl
