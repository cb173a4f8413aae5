// The broker's process: backup of its live store, and taking leave of its clients.
#include <chrono>
#include <thread>

#include "ctl/command.h"

namespace ctl {
namespace {

constexpr const char* kProcessGroup = "Process";
constexpr auto kLookAgain = std::chrono::milliseconds(200);

struct ProcessOptions {
  std::string directory;
  uint64_t timeout_s = 30;
  bool no_wait = false;
};

/// Nobody expects a backup of a queue that is not durable. The broker's figure is an estimate.
void warn_of_transient_messages(Session& session) {
  std::vector<std::string> names;
  const Query columns{
      {"columns", "name,durable,messages,messages_persistent,messages_dead_lettering"}};
  for (const Json& queue : session.client().try_get("/api/queues", columns)) {
    if (at_path(queue, "durable") == true && queue.contains("messages_persistent") &&
        number_at(queue, "messages") >
            number_at(queue, "messages_persistent") + number_at(queue, "messages_dead_lettering"))
      names.push_back(text_at(queue, "name"));
  }
  if (names.empty()) return;
  session.warn("a backup leaves out transient messages, which were published to '" + names.front() +
               "'" + (names.size() > 1 ? " and " + counted(names.size() - 1, "other queue") : "") +
               "; publish with delivery_mode 2, or protect the queue");
}

void warn_of_unwiped_messages(Session& session) {
  const Json overview = session.client().try_get("/api/overview");
  if (text_at(overview, "wipe") != "waiting") return;
  session.warn("the backup may have bytes of erased messages, because " +
               cell(at_path(overview, "wipe_reason")) +
               "; make another when tarrymqctl status has no line Wipe");
}

void backup(Session& session, const ProcessOptions& o) {
  Json now = session.client().send("POST", "/api/backup", Json{{"directory", o.directory}});
  if (!o.no_wait) {
    const Json started_at = at_path(now, "started_at");
    ProgressBar bar("backup");
    while (now.value("state", "") == "running") {
      bar.show(now.value("bytes", uint64_t{0}), now.value("bytes_total", uint64_t{0}));
      std::this_thread::sleep_for(kLookAgain);
      now = look_at_job(session, "the backup", "/api/backup");
      if (text_at(now, "directory") != o.directory || at_path(now, "started_at") != started_at) {
        throw Failure{
            kExitRefused,
            "the broker no longer knows this backup, because it has restarted, the leader has "
            "changed or another backup has begun. Unless " +
                o.directory + " exists on the machine that began it, remove any " + o.directory +
                ".partial there and make the backup again"};
      }
    }
  }
  if (now.value("state", "") == "failed")
    throw Failure{kExitRefused, "the backup failed: " + now.value("reason", "")};
  print_object(now, session.format());
  // The backup stands even if the broker has gone meanwhile.
  (void)try_look([&] {
    warn_of_transient_messages(session);
    warn_of_unwiped_messages(session);
  });
}

void drain(Session& session, const ProcessOptions& o) {
  session.confirm([&] {
    const uint64_t open = number_at(session.client().try_get("/api/drain"), "connections");
    return "refuse new clients until the broker restarts, and close " +
           counted(open, "connection") + " after at most " +
           tarry::duration_text(o.timeout_s * 1000);
  });
  Json now = session.client().send("POST", "/api/drain", Json{{"timeout_ms", o.timeout_s * 1000}});
  if (!o.no_wait) {
    const auto first = now.value("connections", uint64_t{0});
    ProgressBar bar("drain");
    while (now.value("state", "") != "drained") {
      const auto left = now.value("connections", uint64_t{0});
      bar.show(first - std::min(first, left), first, std::to_string(left) + " clients remaining");
      std::this_thread::sleep_for(kLookAgain);
      now = look_at_job(session, "the drain", "/api/drain");
      if (text_at(now, "state") == "none") {
        throw Failure{kExitRefused,
                      "a restart or a change of leader has ended the drain, and the broker accepts "
                      "clients again"};
      }
    }
  }
  print_object(now, session.format());
}

}  // namespace

Json look_at_job(Session& session, const std::string& job, const std::string& path) {
  const auto deadline =
      std::chrono::steady_clock::now() + std::chrono::seconds(session.target.timeout_s);
  for (bool is_first = true;; is_first = false) {
    Json state;
    const std::string trouble = try_look([&] { state = session.client().get(path); });
    if (trouble.empty()) return state;
    if (std::chrono::steady_clock::now() >= deadline)
      throw Failure{kExitUnreachable,
                    ("cannot tell whether " + job + " was done: ").append(trouble)};
    if (is_first) session.say("trying again: " + trouble);
    std::this_thread::sleep_for(kLookAgain);
  }
}

void add_process_commands(CommandTree& app, Session& session) {
  const Commands<ProcessOptions> commands{app, session, kProcessGroup};
  const auto& o = commands.options;
  CLI::App* save = commands.add("backup",
                                "Copies the data of the running broker, with every confirmed "
                                "persistent message, to a new data directory",
                                backup);
  if (save) {
    add_required(*save, "directory", o->directory,
                 "Absolute path on the machine of the broker; it must not exist yet");
    save->add_flag("--no-wait", o->no_wait,
                   "Start the backup and return; backup_status shows its progress");
  }
  add_command(app, kProcessGroup, "backup_status",
              "Shows the progress or result of the last backup",
              [&session] { print_object(session.client().get("/api/backup"), session.format()); });
  CLI::App* leave =
      commands.add("drain",
                   "Refuses new AMQP clients until a restart, waits for the others to "
                   "leave, then closes the rest (320)",
                   drain);
  if (leave) {
    add_defaulted(*leave, "--timeout", o->timeout_s,
                  "How long to wait for clients to disconnect before they are closed, in seconds "
                  "or such as 5m")
        ->transform(duration_in(1000, 0, 86400));
    leave->add_flag("--no-wait", o->no_wait,
                    "Start the drain and return; drain_status shows its progress");
  }
  add_command(app, kProcessGroup, "drain_status", "Shows the progress of the drain",
              [&session] { print_object(session.client().get("/api/drain"), session.format()); });
}

}  // namespace ctl
