// Virtual hosts.
#include "ctl/command.h"

namespace ctl {
namespace {

std::string vhost_deletion_plan(Session& session, const std::string& vhost) {
  const Json totals = session.client().try_get(path("vhosts", vhost));
  if (totals.is_null()) return "";  // The deletion will fail for the same reason.
  const Json connections =
      session.client().try_get(path("vhosts", vhost) + "/connections", {{"columns", "name"}});
  const uint64_t messages = number_at(totals, "messages");
  uint64_t dropped = 0;
  for (const Json& queue :
       session.client().try_get(path("queues", vhost), {{"columns", "trash_messages"}}))
    dropped += number_at(queue, "trash_messages");
  return "delete vhost '" + vhost + "' with " + counted(number_at(totals, "queues"), "queue") +
         " and " + counted(messages, "message") +
         (dropped > 0 ? " plus " + std::to_string(dropped) + " in the trash" : "") +
         ", and close " + counted(connections.size(), "connection");
}

}  // namespace

void add_vhost_commands(CLI::App& app, Session& session) {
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
  add->add_option("--description", o->description, "Description of the vhost");
  add->add_option("--tags", o->tags, "Tags, separated by commas")->delimiter(',');
  add->add_option("--default-queue-type", o->queue_type,
                  "Type of queues that are declared without x-queue-type")
      ->check(one_of({"classic", "quorum"}));
  add_command_naming_vhost(app, kGroup, "delete_vhost",
                           "Deletes a vhost with ALL its queues and messages",
                           [&session](const std::string& vhost) {
                             session.confirm([&] { return vhost_deletion_plan(session, vhost); });
                             session.client().remove(path("vhosts", vhost));
                           });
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
  add_required(*limits, "limits", o->limits,
               "JSON object, such as '{\"max-connections\": 100, \"max-queues\": 50}'");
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
