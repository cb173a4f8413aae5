#pragma once

#include <optional>

#include "main/command_line.h"
#include "main/self_restart.h"
#include "main/start_watch.h"
#include "tarrymq/oauth/oauth.h"

namespace tarry {

/// Runs the process as a node of a cluster and returns its exit status. It does not return if the
/// node loses the lead, because the program is then executed anew. It ends `watch` once the node's
/// ports are open.
int run_cluster_node(const CommandLine& command_line, const Settings& settings, OAuth& oauth,
                     const SelfRestart& self, std::optional<StartWatch>& watch);

/// Carries out --leave-cluster or --set-data-aside, and returns the exit status.
int change_membership(CommandLine::Action action, const Settings& settings);

}  // namespace tarry
