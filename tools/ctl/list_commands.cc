// The list_* commands, which print chosen columns of a list from the HTTP API.
#include <absl/strings/str_split.h>

#include <algorithm>
#include <iterator>
#include <set>
#include <sstream>

#include "ctl/command.h"
#include "ctl/retry_settings.h"
#include "ctl/spelling.h"
#include "tarrymq/queue/figure_table.h"
#include "tarrymq/runtime/text.h"

namespace ctl {
namespace {

constexpr const char* kListGroup = "Lists";

enum class ListScope : uint8_t {
  broker,      // The rows belong to no vhost.
  one_vhost,   // The list covers --vhost or "/", unless --all-vhosts is given.
  all_vhosts,  // The list covers all vhosts, unless --vhost is given.
};

struct List {
  const char* name;
  const char* help;
  const char* base;  // The path after /api/.
  ListScope scope;
  std::string columns;  // separated by spaces
  /// Further fields in the same form. They are suggested for a misspelt column even if the list
  /// has no row to learn them from.
  const char* other_fields = "";
  const char* vhost_field = "vhost";
  const char* alias = nullptr;
};

std::string default_queue_columns() {
  std::string columns = "name";
  for (const tarry::FigureRow& row : tarry::kFigureTable) {
    if (row.default_column) columns.append(" ").append(row.field);
  }
  return columns;
}

const List kLists[] = {
    {"list_queues", "Lists queues", "queues", ListScope::one_vhost, default_queue_columns(),
     "arguments auto_delete consumer_capacity consumer_utilisation delivery_limit durable "
     "effective_policy_definition exclusive exclusive_consumer_tag internal "
     "last_due_at memory message_stats messages_details messages_delayed_details "
     "messages_ready_details messages_unacknowledged_details next_due_at node operator_policy "
     "dead_letter_exchange dead_letter_queue delayed_retry effective_arguments last_delayed_at "
     "next_delayed_at messages_waiting messages_waiting_details "
     "owner owner_messages_delayed policy retry_enabled retry_rule retry_stats "
     "single_active_consumer_tag state type "
     "vhost"},
    {"list_exchanges", "Lists exchanges", "exchanges", ListScope::one_vhost,
     "name type durable internal",
     "arguments auto_delete message_stats messages_delayed policy vhost"},
    {"list_bindings", "Lists bindings", "bindings", ListScope::one_vhost,
     "source destination_type destination routing_key", "arguments properties_key vhost"},
    {"list_consumers", "Lists consumers", "consumers", ListScope::one_vhost,
     "queue.name channel_details.name consumer_tag ack_required prefetch_count active",
     "activity_status arguments channel_details consumer_timeout exclusive lag offset priority "
     "queue"},
    {"list_connections", "Lists client connections", "connections", ListScope::all_vhosts,
     "name user vhost state channels recv_oct send_oct",
     "auth auth_mechanism channel_max client_properties connected_at frame_max host node peer_host "
     "peer_port port protocol recv_cnt recv_oct_details send_cnt send_oct_details send_pend ssl "
     "ssl_cipher ssl_protocol timeout type user_provided_name"},
    {"list_channels", "Lists the channels of all connections", "channels", ListScope::all_vhosts,
     "name user consumer_count messages_unacknowledged prefetch_count confirm",
     "acks_uncommitted auth connection_details global_prefetch_count message_stats "
     "messages_uncommitted messages_unconfirmed node number state transactional vhost"},
    {"list_users", "Lists users", "users", ListScope::broker, "name tags"},
    {"list_vhosts", "Lists virtual hosts", "vhosts", ListScope::all_vhosts,
     "name messages description", "default_queue_type tags", "name"},
    {"list_permissions", "Lists the permissions of users", "permissions", ListScope::all_vhosts,
     "vhost user configure write read"},
    {"list_topic_permissions", "Lists the topic permissions of all users", "topic-permissions",
     ListScope::all_vhosts, "vhost user exchange write read"},
    {"list_policies", "Lists policies", "policies", ListScope::one_vhost,
     "name pattern apply-to priority definition", "vhost"},
    {"list_operator_policies", "Lists operator policies", "operator-policies", ListScope::one_vhost,
     "name pattern apply-to priority definition", "vhost"},
    {"list_retry_rules", "Lists retry rules and how many queues each covers", "retry-rules",
     ListScope::one_vhost,
     "name pattern priority min multiplier max limit jitter max_age queues "
     "without_dead_letter_exchange delays flow dead_letter_queue type",
     "apply-to asking_for_no_limit dead_lettering_to_themselves except skipped vhost "
     "with_own_dead_letter_exchange"},
    {"list_schedules", "Lists cron jobs and their next runs", "schedules", ListScope::all_vhosts,
     "vhost name cron time_zone next_at last_result problem paused",
     "changed_at exchange id_header last_at late_max owner paused_as_copy payload_bytes "
     "routing_key"},
    {"list_parameters", "Lists runtime parameters", "parameters", ListScope::all_vhosts,
     "component vhost name value"},
    {"list_shovels", "Lists shovels and webhooks, and what each waits for", "shovels",
     ListScope::all_vhosts,
     "vhost name state src_queue dest_uri forwarded pending waiting_for last_error reason health "
     "backlog",
     "dest_exchange dest_exchange_key dest_queue owner paused rate refused remaining returned "
     "src_exchange src_exchange_key src_uri warning",
     "vhost", "shovel_status"},
    {"list_federation_upstreams", "Lists federation upstreams, without their passwords",
     "parameters/federation-upstream", ListScope::all_vhosts, "vhost name value"},
    {"list_federation_links", "Lists the links of federated queues, and what each waits for",
     "federation-links", ListScope::all_vhosts,
     "vhost queue upstream id status forwarded pending waiting_for error",
     "health last_error owner rate refused returned upstream_queue uri warning", "vhost",
     "federation_status"},
    {"list_global_parameters", "Lists global parameters", "global-parameters", ListScope::broker,
     "name value"},
    {"list_vhost_limits", "Lists the limits of virtual hosts", "vhost-limits",
     ListScope::all_vhosts, "vhost value"},
    {"list_user_limits", "Lists the limits of users", "user-limits", ListScope::broker,
     "user value"},
    {"list_nodes", "Lists the nodes of the broker", "nodes", ListScope::broker,
     "name running mem_used disk_free uptime"},
};

struct ListOptions {
  std::vector<std::string> columns;
  std::string filter, sort;
  bool all_vhosts = false, reverse = false, regex = false, companions = false;
};

void collect_fields(const Json& object, const std::string& prefix, std::vector<std::string>& out) {
  if (!object.is_object()) return;
  for (const auto& [key, value] : object.items()) {
    out.push_back(prefix + key);
    collect_fields(value, prefix + key + ".", out);
  }
}

std::string top_level_fields(const std::vector<std::string>& known) {
  std::set<std::string> names;
  for (const std::string& field : known) names.insert(field.substr(0, field.find('.')));
  return joined(names, ", ");
}

/// Returns a remark if `column` seems to be misspelt, and "" otherwise. `rows` are the rows that
/// were listed, none of which has the column, and `known` are the fields that such rows can have.
/// Without a remark, a misspelt column would just be empty.
std::string remark_on_column(const std::string& column, const Json& rows,
                             const std::vector<std::string>& known) {
  // An empty list does not show which nested fields exist, so only the first part is checked.
  const std::string checked = rows.empty() ? column.substr(0, column.find('.')) : column;
  const bool is_known = std::find(known.begin(), known.end(), checked) != known.end();
  const std::string nearest = is_known ? "" : nearest_name(checked, known);
  if (rows.empty() && nearest.empty()) return "";
  std::string remark = "no row has the field '" + column + "'";
  if (is_known) return remark;
  if (nearest.empty()) return remark + "; the fields are " + top_level_fields(known);
  return remark + "; did you mean '" + nearest + column.substr(checked.size()) + "'?";
}

/// Returns the fields that the table names, and the dotted paths in the first row at `at`.
std::vector<std::string> known_fields(Session& session, const List& what, const std::string& at) {
  std::vector<std::string> fields =
      absl::StrSplit(what.columns + " " + what.other_fields, ' ', absl::SkipEmpty());
  if (std::string_view(what.base) == "queues") {
    for (const tarry::FigureRow& row : tarry::kFigureTable) {
      if (!row.field.empty()) fields.emplace_back(row.field);
    }
  }
  const Json page = session.client().try_get(at, {{"page", "1"}, {"page_size", "1"}});
  const Json rows = page.is_object() ? page.value("items", Json::array()) : page;
  if (rows.is_array() && !rows.empty()) collect_fields(rows.front(), "", fields);
  return fields;
}

/// A field that no row has is not an error, because the broker leaves some fields out.
void remark_on_unknown(Session& session, const List& what, const std::string& at, const Json& rows,
                       const std::vector<std::string>& typed) {
  if (session.quiet) return;
  std::vector<std::string> known;
  for (const std::string& column : typed) {
    if (std::any_of(rows.begin(), rows.end(),
                    [&column](const Json& row) { return has_path(row, column); }))
      continue;
    if (known.empty()) known = known_fields(session, what, at);
    const std::string remark = remark_on_column(column, rows, known);
    if (!remark.empty()) session.say("tarrymqctl: " + remark);
  }
}

/// Gathers the flow settings of a retry rule in one column, because one for each would be too wide.
void add_flow_column(Json& rule, Format format) {
  Json flow = Json::object();
  for (const tarry::SettingKey& key : tarry::kFlowRows) {
    if (rule.contains(key.name)) flow[key.name] = rule[key.name];
  }
  rule["flow"] = format == Format::json ? flow : Json(flow.empty() ? "" : settings_text(flow));
}

/// Hides the password in an upstream's URI or list of URIs. The query may hold that of a key.
void hide_upstream_passwords(Json& uri) {
  if (uri.is_array()) std::ranges::for_each(uri, hide_upstream_passwords);
  if (!uri.is_string()) return;
  const std::string text = uri.get<std::string>();
  uri = without_password(text.substr(0, text.find('?')));
}

bool asks_for_companions(const ListOptions& options) {
  const auto has = [&](const char* column) {
    return std::ranges::count(options.columns, column) > 0;
  };
  return options.companions || has("owner") || has("owner_messages_delayed") || has("internal");
}

void remark_on_planned(const Session& session, const Json& queues) {
  uint64_t planned = 0;
  for (const Json& queue : queues) planned += number_at(queue, "messages_planned");
  if (planned == 0) return;
  session.say("messages_delayed includes " + counted(planned, "planned job") +
              "; the columns messages_waiting and messages_planned tell them apart");
}

/// Prints the rows at the path `at` that `vhosts` selects.
void list(Session& session, const List& what, const ListOptions& options, const std::string& at,
          const VhostFilter& vhosts) {
  std::vector<std::string> columns =
      options.columns.empty() ? std::vector<std::string>(absl::StrSplit(what.columns, ' '))
                              : options.columns;
  if (options.columns.empty() && options.all_vhosts) columns.insert(columns.begin(), "vhost");
  if (options.columns.empty() && options.companions) columns.emplace_back("owner_messages_delayed");
  std::vector<std::string> typed = options.columns;
  std::string wanted;
  for (const std::string& column : columns) tarry::add_listed(wanted, column, ",");
  if (vhosts.name) wanted += std::string(",") + what.vhost_field;
  const bool of_clients = options.columns.empty() && what.columns.starts_with("name user ");
  if (of_clients) wanted += ",auth";
  const bool of_rules = std::string_view(what.base) == "retry-rules";
  if (of_rules) {
    for (const tarry::SettingKey& key : tarry::kFlowRows) wanted.append(",").append(key.name);
  }
  Query query;
  const bool of_queues = std::string_view(what.base) == "queues";
  // Without the parameter, the broker decides whether the filter asks for companions.
  if (of_queues && (asks_for_companions(options) || options.filter.empty()))
    query.emplace_back("hide_companions", asks_for_companions(options) ? "false" : "true");
  const bool names_planned =
      of_queues && options.columns.empty() && session.format() != Format::json;
  if (names_planned) wanted += ",messages_planned";
  if (!options.sort.empty()) {
    query.emplace_back("sort", options.sort);
    wanted += "," + options.sort;
    if (std::find(typed.begin(), typed.end(), options.sort) == typed.end())
      typed.push_back(options.sort);
  }
  query.emplace_back("columns", wanted);
  if (options.reverse) query.emplace_back("sort_reverse", "true");
  if (!options.filter.empty()) query.emplace_back("name", options.filter);
  if (options.regex) query.emplace_back("use_regex", "true");
  Json rows = vhosts.select(session.client().get(at, query), what.vhost_field);
  if (of_rules) {
    for (Json& rule : rows) add_flow_column(rule, session.format());
  }
  if (std::string_view(what.base) == "parameters/federation-upstream") {
    for (Json& row : rows) {
      if (has_path(row, "value.uri")) hide_upstream_passwords(row["value"]["uri"]);
    }
  }
  if (std::string_view(what.base) == "schedules" && session.format() != Format::json) {
    for (Json& row : rows) spell_out_times(row);
  }
  if (of_clients && std::ranges::any_of(rows, is_by_token)) columns.emplace_back("auth");
  remark_on_unknown(session, what, at, rows, typed);
  if (names_planned) remark_on_planned(session, rows);
  session.print_list(std::move(rows), columns);
}

CLI::App* add_list_command(CommandTree& app, Session& session, const List& what,
                           const std::shared_ptr<ListOptions>& options) {
  const auto list_all = [&session, &what, options](const VhostFilter& vhosts) {
    list(session, what, *options, path(what.base), vhosts);
  };
  const auto list_one = [&session, &what, options](const std::string& vhost) {
    list(session, what, *options, options->all_vhosts ? path(what.base) : path(what.base, vhost),
         {});
  };
  if (what.scope == ListScope::broker)
    return add_command(app, kListGroup, what.name, what.help, [list_all] { list_all({}); });
  if (what.scope == ListScope::all_vhosts)
    return add_command_across_vhosts(app, session, kListGroup, what.name, what.help, list_all);
  return add_command_in_vhost(app, session, kListGroup, what.name, what.help, list_one);
}

void list_user_permissions(Session& session, const VhostFilter& vhosts, const std::string& user) {
  session.print_list(vhosts.select(session.client().get(path("users", user) + "/permissions")),
                     {"vhost", "configure", "write", "read"});
}

}  // namespace

void add_list_commands(CommandTree& app, Session& session) {
  for (const List& what : kLists) {
    if (what.alias != nullptr) app.resolve_alias(what.alias, what.name);
    if (!app.wants(what.name)) continue;
    auto options = std::make_shared<ListOptions>();
    CLI::App* command = add_list_command(app, session, what, options);
    if (what.alias != nullptr) command->alias(what.alias);
    command->add_option(
        "columns", options->columns,
        "Fields of the HTTP API to print, with dots for nested fields. Default: " + what.columns);
    command->add_option("--name", options->filter,
                        "List only the entries whose name contains this text");
    command->add_flag("--regex", options->regex, "Treat --name as a regular expression");
    command->add_option("--sort", options->sort, "Field to sort by");
    command->add_flag("--reverse", options->reverse, "Sort in descending order");
    if (std::string_view(what.base) == "queues")
      command->add_flag("--companions", options->companions,
                        "Also list the internal queues amq.retry-*");
    if (what.scope == ListScope::one_vhost)
      command->add_flag("--all-vhosts", options->all_vhosts,
                        "List all virtual hosts instead of only --vhost");
  }
  const Commands<std::string> commands{app, session, kListGroup};
  CLI::App* of_user =
      commands.add("list_user_permissions",
                   "Lists the permissions of one user in each virtual host", list_user_permissions);
  if (!of_user) return;
  add_required(*of_user, "user", *commands.options, "User name");
}

}  // namespace ctl
