// Queues, exchanges, bindings and single messages.
#include <iostream>
#include <set>

#include "ctl/command.h"
#include "ctl/terminal.h"

namespace ctl {
namespace {

struct QueueOptions {
  std::string name, type, arguments = "{}", exchange, key, kind = "queue", payload,
                          properties = "{}", mode = "peek";
  std::vector<std::string> names;
  bool transient = false, auto_delete = false, internal = false, if_unused = false,
       if_empty = false, erase = false;
  uint32_t count = 1;
};
using QueueCommands = Commands<QueueOptions>;

Query conditions(const QueueOptions& o) {
  Query query;
  if (o.if_unused) query.emplace_back("if-unused", "true");
  if (o.if_empty) query.emplace_back("if-empty", "true");
  return query;
}

/// Purges or deletes.
Json remove_messages(Session& session, const std::string& at, const QueueOptions& o) {
  Query query = conditions(o);
  query.emplace_back("count", "true");
  if (o.erase) query.emplace_back("erase", "true");
  return session.client().call("DELETE", with_query(at, query)).json();
}

/// Scripts may read what a purge prints, so this goes to stderr.
void say_undo(const Session& session, const Json& answer) {
  const uint64_t kept = number_at(answer, "kept");
  const bool is_part = kept < number_at(answer, "message_count");
  if (!has_path(answer, "kept") || session.format() == Format::json) return;
  if (kept == 0 && is_part) session.say("the trash keeps none of the messages");
  if (kept == 0) return;
  session.say("the trash keeps " + counted(kept, "message") +
              (is_part ? " and has no room for the others" : "") + "; to undo this, run:");
  session.say("  " + text_at(answer, "undo"));
}

std::string exchange_part(const std::string& name) { return name.empty() ? "amq.default" : name; }

/// What the named queues hold. It leaves out queues that do not exist.
struct QueueContents {
  uint64_t queues = 0, queued = 0, unacknowledged = 0, consumers = 0;
  uint64_t dropped = 0, in_transient_trash = 0;  // Only the trash of a durable queue outlives it.
  std::string label;     // "queue 'orders' in vhost '/'" or "2 queues in vhost '/'"
  bool complete = true;  // It is false if the user may not read the figures of a queue.
};

QueueContents contents_of(Session& session, const std::string& vhost,
                          const std::vector<std::string>& names) {
  QueueContents contents;
  for (const std::string& name : std::set(names.begin(), names.end())) {
    const Answer answer = session.client().try_call(
        "GET", with_query(path("queues", vhost, name),
                          {{"columns",
                            "messages_ready,messages_delayed,messages_unacknowledged,consumers,"
                            "durable,trash_messages,discarded_messages"}}));
    if (answer.status == 404) continue;
    if (answer.status == 401) session.client().fail("GET", path("queues", vhost, name), answer);
    const Json queue = answer.status == 200 ? answer.json() : Json();
    contents.complete = contents.complete && has_path(queue, "messages_ready");
    contents.queued += number_at(queue, "messages_ready") + number_at(queue, "messages_delayed");
    contents.unacknowledged += number_at(queue, "messages_unacknowledged");
    contents.consumers += number_at(queue, "consumers");
    const uint64_t in_trash =
        number_at(queue, "trash_messages") + number_at(queue, "discarded_messages");
    contents.dropped += in_trash;
    if (at_path(queue, "durable") != true) contents.in_transient_trash += in_trash;
    contents.label =
        ++contents.queues == 1 ? "queue '" + name + "'" : counted(contents.queues, "queue");
  }
  contents.label += " in vhost '" + vhost + "'";
  return contents;
}

/// Acts on every queue that exists, as the announcement says. It returns the first failure for a
/// missing one.
std::optional<Failure> for_each_queue(const std::vector<std::string>& names,
                                      const std::function<void(const std::string&)>& act) {
  std::optional<Failure> missing;
  for (const std::string& name : names) {
    try {
      act(name);
    } catch (const Failure& failure) {
      if (failure.code != kExitNotFound) throw;
      if (!missing) missing = failure;
    }
  }
  return missing;
}

void delete_queues(Session& session, const std::string& vhost, const QueueOptions& o) {
  session.confirm([&]() -> std::string {
    const QueueContents contents = contents_of(session, vhost, o.names);
    if (!contents.complete) return "delete " + contents.label;
    const uint64_t messages = contents.queued + contents.unacknowledged;
    const uint64_t dropped = o.erase ? contents.dropped : contents.in_transient_trash;
    if (contents.queues <= 1 && messages + dropped == 0 && contents.consumers == 0) return "";
    return "delete " + contents.label + " with " + counted(messages, "message") +
           (dropped > 0 ? ", " + counted(dropped, "message") + " in the trash" : "") + " and " +
           counted(contents.consumers, "consumer") + (o.if_empty ? ", if empty" : "") +
           (o.if_unused ? ", if unused" : "");
  });
  const auto missing = for_each_queue(o.names, [&](const std::string& name) {
    say_undo(session, remove_messages(session, path("queues", vhost, name), o));
  });
  if (missing) throw Failure(*missing);
}

void purge_queues(Session& session, const std::string& vhost, const QueueOptions& o) {
  session.confirm([&]() -> std::string {
    if (!session.asks()) return "";  // The result says it all.
    const QueueContents contents = contents_of(session, vhost, o.names);
    if (!contents.complete) return "remove all messages from " + contents.label;
    if (contents.queued == 0) return "";
    return "remove " + counted(contents.queued, "message") + " from " + contents.label;
  });
  Json results = Json::array();
  const auto missing = for_each_queue(o.names, [&](const std::string& name) {
    const Json answer = remove_messages(session, path("queues", vhost, name) + "/contents", o);
    const Json count = at_path(answer, "message_count");
    results.push_back(Json{{"name", name}, {"purged", count}});
    for (const char* field : {"kept", "undo"}) {
      if (has_path(answer, field)) results.back()[field] = answer.at(field);
    }
    if (session.format() == Format::json || session.quiet) return;
    std::cout << "purged "
              << (count.is_number() ? counted(count.get<uint64_t>(), "message") + " from " : "")
              << "queue '" << printable(name) << "'" << std::endl;
    say_undo(session, answer);
  });
  if (session.format() == Format::json && !results.empty()) print_object(results, Format::json);
  if (missing) throw Failure(*missing);
}

void declare_queue(Session& session, const std::string& vhost, const QueueOptions& o) {
  Json arguments = json_object("--arguments", o.arguments);
  if (!o.type.empty()) arguments["x-queue-type"] = o.type;
  session.client().send(
      "PUT", path("queues", vhost, o.name),
      {{"durable", !o.transient}, {"auto_delete", o.auto_delete}, {"arguments", arguments}});
}

void add_queue_management(const QueueCommands& commands, QueueOptions& o) {
  CLI::App* declare =
      commands.add("declare_queue", "Declares a queue, which is durable by default", declare_queue);
  if (declare) {
    add_required(*declare, "name", o.name);
    add_defaulted(*declare, "--arguments", o.arguments,
                  "JSON object, such as '{\"x-delayed-retry-min\": 500, \"x-delivery-limit\": 5}'");
    declare->add_option("--type", o.type, "Queue type (x-queue-type)")
        ->check(one_of({"classic", "quorum", "stream"}));
    declare->add_flag("--transient", o.transient, "Do not keep it across a broker restart");
    declare->add_flag("--auto-delete", o.auto_delete,
                      "Delete the queue when its last consumer leaves");
  }
  CLI::App* remove =
      commands.add("delete_queue", "Deletes queues; the trash keeps the jobs of those with retries",
                   delete_queues);
  if (remove) {
    remove->add_option("names", o.names)->required();
    remove->add_flag("--if-unused", o.if_unused, "Delete a queue only if it has no consumers");
    remove->add_flag("--if-empty", o.if_empty, "Delete a queue only if it has no messages");
    remove->add_flag("--erase", o.erase, "Erase its messages and its trash for good");
  }
  CLI::App* purge = commands.add(
      "purge_queue", "Removes the messages of queues, including those that wait for a retry",
      purge_queues);
  if (purge) {
    purge->add_option("names", o.names)->required();
    purge->add_flag("--erase", o.erase, "Erase the messages for good, instead of using the trash");
  }
}

/// Only a delayed exchange has messages at stake, which a queue of its own holds.
std::string exchange_deletion_plan(Session& session, const std::string& vhost,
                                   const std::string& name) {
  const QueueContents contents = contents_of(session, vhost, {"amq.delayed-" + name});
  const uint64_t dropped = contents.in_transient_trash;
  if (contents.queued + dropped == 0) return "";
  return "delete exchange '" + name + "' in vhost '" + vhost + "' with " +
         counted(contents.queued, "planned message") +
         (dropped > 0 ? " and " + counted(dropped, "message") + " in the trash"
                      : ". If it is durable, tarrymqctl timeline will show how to undo this");
}

void declare_exchange(Session& session, const std::string& vhost, const QueueOptions& o) {
  session.client().send("PUT", path("exchanges", vhost, o.name),
                        {{"type", o.type},
                         {"durable", !o.transient},
                         {"auto_delete", o.auto_delete},
                         {"internal", o.internal},
                         {"arguments", json_object("--arguments", o.arguments)}});
}

void delete_exchange(Session& session, const std::string& vhost, const QueueOptions& o) {
  session.confirm([&] { return exchange_deletion_plan(session, vhost, o.name); });
  session.client().remove(with_query(path("exchanges", vhost, o.name), conditions(o)));
}

void add_exchange_management(const QueueCommands& commands, QueueOptions& o) {
  CLI::App* declare = commands.add(
      "declare_exchange", "Declares an exchange, which is durable by default", declare_exchange);
  if (declare) {
    add_required(*declare, "type", o.type,
                 "Exchange type, such as direct, fanout, topic or headers");
    add_required(*declare, "name", o.name);
    add_defaulted(*declare, "--arguments", o.arguments, "Exchange arguments as a JSON object");
    declare->add_flag("--transient", o.transient, "Do not keep it across a broker restart");
    declare->add_flag("--auto-delete", o.auto_delete,
                      "Delete the exchange when its last binding is removed");
    declare->add_flag("--internal", o.internal, "Do not let clients publish to the exchange");
  }
  CLI::App* remove =
      commands.add("delete_exchange", "Deletes an exchange and its bindings", delete_exchange);
  if (remove) {
    add_required(*remove, "name", o.name);
    remove->add_flag("--if-unused", o.if_unused, "Delete the exchange only if it has no bindings");
  }
}

std::string binding_path(const std::string& vhost, const QueueOptions& o) {
  return path("bindings", vhost, "e", exchange_part(o.exchange), o.kind == "queue" ? "q" : "e",
              o.name);
}

void add_binding(Session& session, const std::string& vhost, const QueueOptions& o) {
  session.client().send(
      "POST", binding_path(vhost, o),
      {{"routing_key", o.key}, {"arguments", json_object("--arguments", o.arguments)}});
}

void unbind(Session& session, const std::string& vhost, const QueueOptions& o) {
  const std::string at = binding_path(vhost, o);
  size_t removed = 0;
  for (const Json& binding : session.client().get(at, {{"routing_key", o.key}})) {
    if (binding.value("routing_key", "") != o.key) continue;
    session.client().remove(at + "/" + encode(binding.value("properties_key", "")));
    ++removed;
  }
  if (removed > 0) return;
  throw Failure{kExitNotFound, "no binding from '" + o.exchange + "' to '" + o.name +
                                   "' with key '" + o.key + "'"};
}

void add_binding_management(const QueueCommands& commands, QueueOptions& o) {
  const auto options = [&o](CLI::App* command) {
    add_required(*command, "exchange", o.exchange, "Source exchange");
    add_required(*command, "destination", o.name, "Destination queue or exchange");
    command->add_option("key", o.key, "Binding key");
    add_defaulted(*command, "--to", o.kind, "Kind of destination")
        ->check(one_of({"queue", "exchange"}));
  };
  CLI::App* bind = commands.add("bind", "Binds a queue or an exchange to an exchange", add_binding);
  if (bind) {
    options(bind);
    bind->add_option("--arguments", o.arguments,
                     "JSON object, such as '{\"x-match\": \"all\", ...}' for a headers exchange");
  }
  if (CLI::App* remove = commands.add("unbind", "Removes a binding", unbind)) options(remove);
}

void publish(Session& session, const std::string& vhost, const QueueOptions& o) {
  Json properties = json_object("--properties", o.properties);
  properties.emplace("delivery_mode", 2);  // persistent, unless the user has chosen
  const Json answer = session.client().send(
      "POST", path("exchanges", vhost, exchange_part(o.exchange)) + "/publish",
      {{"routing_key", o.key},
       {"payload", o.payload == "-" ? read_file("-") : o.payload},
       {"payload_encoding", "string"},
       {"properties", std::move(properties)}});
  const bool cancels = o.exchange == "amq.retry";
  if (!answer.value("routed", false)) {
    throw Failure{kExitRefused,
                  cancels ? "the job was not cancelled in time: there is none, a worker has it, or "
                            "the queue cannot read its ids"
                          : "the message was published, but it was not routed to any queue"};
  }
  session.say(cancels ? "cancelled" : "published");
}

void get(Session& session, const std::string& vhost, const QueueOptions& o) {
  const char* mode = o.mode == "peek"     ? "ack_requeue_true"
                     : o.mode == "take"   ? "ack_requeue_false"
                     : o.mode == "reject" ? "reject_requeue_true"
                                          : "reject_requeue_false";
  const Json messages =
      session.client().send("POST", path("queues", vhost, o.name) + "/get",
                            {{"count", o.count}, {"ackmode", mode}, {"encoding", "auto"}});
  print_rows(messages,
             {"exchange", "routing_key", "redelivered", "payload_bytes", "payload_encoding",
              "properties", "payload"},
             session.format(), !session.quiet);
}

void add_messages(const QueueCommands& commands, QueueOptions& o) {
  CLI::App* send =
      commands.add("publish", "Publishes one message, which is persistent by default", publish);
  if (send) {
    add_required(*send, "key", o.key, "Routing key; for the default exchange, the name of a queue");
    add_required(*send, "payload", o.payload, "Message body, or - to read it from standard input");
    send->add_option("--exchange", o.exchange,
                     "Exchange to publish to instead of the default exchange");
    send->add_option("--properties", o.properties,
                     "JSON object, such as '{\"message_id\": \"a1\", \"headers\": {\"k\": 1}}'");
  }
  CLI::App* take =
      commands.add("get", "Shows messages of a queue; by default they stay in the queue", get);
  if (take) {
    add_required(*take, "queue", o.name);
    add_defaulted(*take, "-n,--count", o.count, "Maximum number of messages");
    add_defaulted(
        *take, "--mode", o.mode,
        "peek leaves the messages in the queue, take removes them, reject rejects them with "
        "requeue (so a retry delay applies), and dead-letter rejects them without requeue")
        ->check(one_of({"peek", "take", "reject", "dead-letter"}));
  }
}

}  // namespace

void add_queue_commands(CommandTree& app, Session& session) {
  const QueueCommands commands{app, session, "Queues and exchanges"};
  add_queue_management(commands, *commands.options);
  add_exchange_management(commands, *commands.options);
  add_binding_management(commands, *commands.options);
  add_messages(commands, *commands.options);
}

}  // namespace ctl
