// Looking into streams, their readers, and trimming. A replay is a redrive.
#include "ctl/failures/selection.h"

namespace ctl {
namespace {

struct StreamOptions {
  std::string stream, reader, point = "first";
  Json filter = Json::object();
  uint64_t count = 10;
  bool is_queue = false;
};

void read_stream(Session& session, const std::string& at, const StreamOptions& o) {
  Json messages = Json::array();
  Json asked{{"offset", o.point}, {"filter", o.filter}};
  // A page may end early, and after a long search even be empty.
  for (bool at_end = false; !at_end && messages.size() < o.count;) {
    asked["count"] = o.count - messages.size();
    for (Json& message : session.client().send("POST", at + "/stream", asked)) {
      if (session.format() == Format::table) spell_out_times(message);
      messages.push_back(std::move(message));
    }
    asked["offset"] = session.client().last_header("Tarry-Next-Offset");
    at_end = session.client().last_header("Tarry-At-End") != "false";
  }
  print_rows(messages,
             {"offset", "stored_at", "exchange", "routing_key", "payload_bytes", "payload_encoding",
              "properties", "payload"},
             session.format(), !session.quiet);
}

void move_reader(Session& session, const std::string& at, const StreamOptions& o) {
  const std::string place = at + (o.is_queue ? "/feed?queue=" : "/reader?name=") + encode(o.reader);
  print_object(session.client().send("PUT", place, {{"offset", o.point}}), session.format());
}

}  // namespace

void add_stream_commands(CommandTree& app, Session& session) {
  auto o = std::make_shared<StreamOptions>();
  const auto add = [&](const char* name, const char* help,
                       std::function<void(const std::string& at, const std::string& vhost)> run) {
    CLI::App* command = add_command_in_vhost(
        app, session, kStreamGroup, name, help,
        [o, run](const std::string& vhost) { run(path("queues", vhost, o->stream), vhost); });
    if (command) add_required(*command, "stream", o->stream);
    return command;
  };
  using Text = const std::string&;
  CLI::App* read = add("read_stream", "Shows messages of a stream, which keeps them",
                       [o, &session](Text at, Text) { read_stream(session, at, *o); });
  if (read) {
    add_defaulted(*read, "--from", o->point, kPointHelp);
    add_defaulted(*read, "-n,--count", o->count, "Maximum number of messages")
        ->check(CLI::Range(1, 10'000));
    add_stored_filter_options(*read, o->filter);
    add_example(*read, "  tarrymqctl read_stream events --from 2h --routing-key order.paid -n 100");
  }
  add("list_readers", "Lists the named readers and fed queues of a stream, with their lag",
      [&session](Text at, Text) {
        session.print_list(session.client().get(at + "/readers"),
                           {"name", "kind", "connected", "offset", "lag", "overtaken"});
      });
  CLI::App* move = add("move_reader", "Sets where a named reader or a fed queue continues",
                       [o, &session](Text at, Text) { move_reader(session, at, *o); });
  if (move) {
    add_required(*move, "reader", o->reader, "The consumer tag; the reader is created if it is new")
        ->check(not_empty());
    add_required(*move, "to", o->point, kPointHelp);
    move->add_flag("--fed-queue", o->is_queue, "The reader is a queue with x-stream-source");
  }
  CLI::App* forget =
      add("forget_reader", "Forgets the place of a named reader that is not connected",
          [o, &session](Text at, Text) {
            session.client().remove(at + "/reader?name=" + encode(o->reader));
          });
  if (forget) add_required(*forget, "reader", o->reader)->check(not_empty());
  CLI::App* trim =
      add("trim_stream", "Erases the whole segments before a point, but never the newest",
          [o, &session](Text at, Text vhost) {
            session.confirm([&] {
              return "erase the messages before " + o->point + " from stream '" + o->stream +
                     "' in vhost '" + vhost + "'";
            });
            print_object(session.client().send("POST", at + "/trim", {{"before", o->point}}),
                         session.format());
          });
  if (trim) add_required(*trim, "before", o->point, kPointHelp);
}

}  // namespace ctl
