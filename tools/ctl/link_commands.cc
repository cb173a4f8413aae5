// Shovels, webhooks and federation. Their lists are in list_commands.cc.
#include <absl/strings/str_split.h>

#include <span>
#include <sstream>

#include "ctl/command.h"

namespace ctl {
namespace {

constexpr const char* kLinkGroup = "Links";

enum class KeyType : uint8_t {
  text,
  secret,       // text, or @FILE for the lines of a file
  json,         // a number or an object, or else a word
  secret_json,  // an object, or @FILE for one in a file
  seconds,      // also with a unit
  flag,
};

/// A key of a parameter, which is also the name of its option. The broker checks the values.
struct LinkKey {
  const char* name;
  KeyType type;
  const char* help;
};

constexpr const char* kAckModeHelp =
    "on-confirm (default); on-publish and no-ack may lose messages";
constexpr const char* kReconnectHelp = "Time between attempts to connect (default 5s); 0 gives up";

constexpr LinkKey kShovelKeys[] = {
    {"src-uri", KeyType::secret,
     "Broker to read from (default amqp://, which is this one), or @FILE"},
    {"src-queue", KeyType::text, "Queue to read"},
    {"src-exchange", KeyType::text, "Exchange to read, instead of a queue"},
    {"src-exchange-key", KeyType::text, "Binding key for --src-exchange"},
    {"src-queue-args", KeyType::json, "Arguments for declaring the source queue, as a JSON object"},
    {"src-predeclared", KeyType::flag, "Wait for the source queue instead of declaring it"},
    {"src-prefetch-count", KeyType::json, "Messages in flight (default 1000, or 10 for a URL)"},
    {"src-consumer-name", KeyType::text, "The consumer's tag"},
    {"src-consumer-args", KeyType::json,
     "The consumer's arguments, such as x-stream-offset, as a JSON object"},
    {"src-delete-after", KeyType::json, "never (default), queue-length, or a number of messages"},
    {"dest-uri", KeyType::secret,
     "Broker (default amqp://) or http(s) URL to deliver to, or @FILE"},
    {"dest-queue", KeyType::text, "Queue to publish to"},
    {"dest-exchange", KeyType::text, "Exchange to publish to, instead of a queue"},
    {"dest-exchange-key", KeyType::text, "Routing key, instead of each message's own"},
    {"dest-queue-args", KeyType::json,
     "Arguments for declaring the target queue, as a JSON object"},
    {"dest-predeclared", KeyType::flag, "Wait for the target queue instead of declaring it"},
    {"dest-add-forward-headers", KeyType::flag, "Add the header x-shovelled"},
    {"dest-http-secret", KeyType::secret,
     "Secret with which requests to a URL are signed, or @FILE"},
    {"dest-http-headers", KeyType::secret_json,
     "Fixed headers of requests to a URL, as a JSON object, or @FILE"},
    {"dest-http-proxy", KeyType::secret, "Proxy for requests to a URL, or @FILE"},
    {"dest-timeout", KeyType::seconds, "Time that a request to a URL may take (default 30s)"},
    {"ack-mode", KeyType::text, kAckModeHelp},
    {"reconnect-delay", KeyType::seconds, kReconnectHelp},
};

constexpr LinkKey kUpstreamKeys[] = {
    {"queue", KeyType::text, "Queue to read there, instead of the one with the same name"},
    {"prefetch-count", KeyType::json, "Most messages in flight for each queue (default 1000)"},
    {"consumer-tag", KeyType::text, "Tag of the links' consumers there"},
    {"trust-user-id", KeyType::flag, "Keep the property user_id"},
    {"ack-mode", KeyType::text, kAckModeHelp},
    {"reconnect-delay", KeyType::seconds, kReconnectHelp},
};

/// Reads @FILE, which keeps passwords off the command line. Several lines make a list.
Json text_or_file(const std::string& given) {
  if (!given.starts_with('@')) return given;
  const std::string name = given.substr(1);
  const Json lines = std::vector<std::string>(
      absl::StrSplit(read_file(name), absl::ByAnyChar("\r\n"), absl::SkipEmpty()));
  if (lines.empty()) throw Failure{kExitUsage, (name == "-" ? "the input" : name) + " is empty"};
  return lines.size() == 1 ? lines.front() : lines;
}

/// Adds a command that sets a parameter of `component`. Its options add their keys to `value`.
CLI::App* add_defining_command(CommandTree& app, Session& session, const char* command_name,
                               const char* help, const char* component,
                               std::span<const LinkKey> keys, const std::shared_ptr<Json>& value) {
  auto name = std::make_shared<std::string>();
  CLI::App* command = add_command_in_vhost(
      app, session, kLinkGroup, command_name, help, [=, &session](const std::string& vhost) {
        session.client().send("PUT",
                              with_owner(session, path("parameters", component, vhost, *name)),
                              {{"value", *value}});
        if (const std::string mode = value->value("ack-mode", "on-confirm"); mode != "on-confirm")
          session.say("With --ack-mode " + mode + ", the link may lose messages.");
      });
  if (!command) return nullptr;
  add_required(*command, "name", *name)->check(not_empty());
  for (const LinkKey& key : keys) {
    const std::string flag = std::string("--") + key.name;
    if (key.type == KeyType::flag) {
      command->add_flag_callback(
          flag, [value, key] { (*value)[key.name] = true; }, key.help);
      continue;
    }
    const auto set = [value, key](const std::string& given) {
      const bool in_file = key.type == KeyType::secret_json && given.starts_with('@');
      (*value)[key.name] = key.type == KeyType::text     ? Json(given)
                           : in_file                     ? json_or_text(read_file(given.substr(1)))
                           : key.type == KeyType::secret ? text_or_file(given)
                                                         : json_or_text(given);
    };
    CLI::Option* option = command->add_option_function<std::string>(flag, set, key.help);
    if (key.type == KeyType::seconds) option->transform(duration_in(1000));
  }
  add_owner_option(*command, session);
  return command;
}

void restart_federation_links(Session& session, const std::string& vhost, const std::string& name) {
  Client& client = session.client();
  bool found = false;
  for (const Json& link :
       client.get(path("federation-links", vhost), {{"columns", "id,queue,node"}})) {
    if (text_at(link, "id") != name && text_at(link, "queue") != name) continue;
    client.remove(path("federation-links/vhost", vhost, text_at(link, "id"), text_at(link, "node"),
                       "restart"));
    found = true;
  }
  if (found) return;
  throw Failure{kExitNotFound,
                "no federation link with the id or queue '" + name + "' in vhost '" + vhost + "'"};
}

void resume_links(Session& session, const VhostFilter& vhosts) {
  const Json answer = session.client().call("PUT", path_in(vhosts, "links") + "/resume").json();
  if (session.format() == Format::json) return print_object(answer, Format::json);
  session.say("links and schedules resumed: " + cell(at_path(answer, "resumed")));
}

}  // namespace

void add_link_commands(CommandTree& app, Session& session) {
  const auto add_action = [&](const char* name, const char* help, const char* request) {
    if (CLI::App* command = add_request(app, session, kLinkGroup, name, help, request, {{"name"}}))
      command->get_option("name")->check(not_empty());
  };
  const auto shovel = std::make_shared<Json>(Json{{"src-uri", "amqp://"}, {"dest-uri", "amqp://"}});
  CLI::App* define =
      add_defining_command(app, session, "add_shovel",
                           "Adds or replaces a shovel, which moves messages to a broker or a URL",
                           "shovel", kShovelKeys, shovel);
  if (define) {
    add_example(
        *define,
        "tarrymqctl add_shovel drain --src-uri amqp://kim:secret@old --src-queue a --dest-queue a\n"
        "tarrymqctl add_shovel hook --src-queue orders --dest-uri https://example.org/orders \\\n"
        "    --dest-http-secret @secret.txt");
  }
  add_action("delete_shovel", "Deletes a shovel", "DELETE parameters/shovel/{vhost}/{name}");
  add_action("restart_shovel", "Makes a shovel connect again at once",
             "DELETE shovels/vhost/{vhost}/{name}/restart");
  add_action("pause_shovel", "Stops a shovel until it is resumed",
             "PUT shovels/{vhost}/{name}/pause");
  add_action("resume_shovel", "Starts a paused shovel", "PUT shovels/{vhost}/{name}/resume");
  add_command_across_vhosts(
      app, session, kLinkGroup, "resume_links",
      "Starts the links and cron jobs that are paused after a restore",
      [&session](const VhostFilter& vhosts) { resume_links(session, vhosts); });

  const auto upstream = std::make_shared<Json>(Json::object());
  CLI::App* add = add_defining_command(
      app, session, "add_federation_upstream",
      "Adds or replaces a broker from which the queues that a policy names fetch messages",
      "federation-upstream", kUpstreamKeys, upstream);
  if (add) {
    add->add_option_function<std::string>(
           "upstream_uri",
           [upstream](const std::string& uri) { (*upstream)["uri"] = text_or_file(uri); },
           "Address of that broker, or @FILE")
        ->required();
    add_example(
        *add,
        "tarrymqctl add_federation_upstream old amqp://kim:secret@old\n"
        "tarrymqctl set_policy move '' '{\"federation-upstream\": \"old\"}' --apply-to queues");
  }
  add_action("delete_federation_upstream", "Deletes an upstream and its links",
             "DELETE parameters/federation-upstream/{vhost}/{name}");
  const Commands<std::string> commands{app, session, kLinkGroup};
  CLI::App* restart =
      commands.add("restart_federation_link",
                   "Makes the link with this id, or the links of this queue, connect again at once",
                   restart_federation_links);
  if (restart) add_required(*restart, "name", *commands.options)->check(not_empty());
}

}  // namespace ctl
