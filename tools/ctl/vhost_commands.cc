// Virtual hosts.
#include "ctl/command.h"

namespace ctl {
namespace {

void delete_vhost(Session& session, const std::string& vhost) {
  if (!session.announces()) return session.client().remove(path("vhosts", vhost));
  const Json plan = session.dry_run("DELETE", path("vhosts", vhost), "");
  if (!plan.is_null()) {
    session.confirm_dry_run(plan, plan["warnings"]);
  } else if (has_vhost(session.client(), vhost)) {
    session.confirm([&] { return "delete the vhost '" + vhost + "' with all its messages"; });
  }
  session.client().remove(path("vhosts", vhost));
}

}  // namespace

void add_vhost_commands(CommandTree& app, Session& session) {
  constexpr const char* kGroup = "Virtual hosts";
  struct Options {
    std::string description, queue_type, limits;
    std::vector<std::string> tags;
  };
  auto o = std::make_shared<Options>();
  CLI::App* add = add_command_naming_vhost(
      app, kGroup, "add_vhost", "Creates a vhost; use set_permissions to give users access to it",
      [=, &session](const std::string& vhost) {
        Json body = Json::object();
        if (!o->description.empty()) body["description"] = o->description;
        if (!o->queue_type.empty()) body["default_queue_type"] = o->queue_type;
        if (!o->tags.empty()) body["tags"] = o->tags;
        session.client().send("PUT", path("vhosts", vhost), body);
      });
  if (add) {
    add->add_option("--description", o->description, "Description of the vhost");
    add->add_option("--tags", o->tags, "Tags, separated by commas")->delimiter(',');
    add->add_option("--default-queue-type", o->queue_type,
                    "Type of queues that are declared without x-queue-type")
        ->check(one_of({"classic", "quorum"}));
  }
  add_command_naming_vhost(app, kGroup, "delete_vhost",
                           "Deletes a vhost with ALL its queues and messages",
                           [&session](const std::string& vhost) { delete_vhost(session, vhost); });
  for (const bool on : {true, false}) {
    add_command_naming_vhost(
        app, kGroup, on ? "enable_vhost_deletion_protection" : "disable_vhost_deletion_protection",
        on ? "Protects a vhost from deletion" : "Allows a protected vhost to be deleted again",
        [=, &session](const std::string& vhost) {
          (void)session.client().call(on ? "POST" : "DELETE",
                                      path("vhosts", vhost) + "/deletion/protection");
        });
  }
  CLI::App* limits = add_command_in_vhost(
      app, session, kGroup, "set_vhost_limits", "Sets connection and queue limits for --vhost",
      [=, &session](const std::string& vhost) {
        set_limits(session, path("vhost-limits", vhost), o->limits);
      });
  if (limits) {
    add_required(*limits, "limits", o->limits,
                 "JSON object, such as '{\"max-connections\": 100, \"max-queues\": 50}'");
  }
  add_command_in_vhost(
      app, session, kGroup, "clear_vhost_limits", "Removes all limits of --vhost",
      [&session](const std::string& vhost) {
        for (const Json& entry : session.client().get(path("vhost-limits", vhost))) {
          for (const auto& [name, value] : entry["value"].items()) {
            session.client().remove(path("vhost-limits", vhost, name));
          }
        }
      });
  add_request(app, session, kGroup, "set_cluster_name",
              "Sets the cluster name that the broker reports", "PUT cluster-name", {{"name"}});
}

}  // namespace ctl
