// What belongs to the process: backup of the live store, and taking leave of the clients before a
// stop.
#include "http/api/common.h"
#include "http/json/filter_json.h"
#include "tarrymq/broker/process_operations.h"

namespace tarry::http {
namespace {

constexpr uint64_t kDrainTimeoutMs = 30'000;

Json backup_json(const BackupState& state) {
  static constexpr const char* kPhases[] = {"none", "running", "done", "failed"};
  Json out{{"state", kPhases[static_cast<size_t>(state.phase)]}};
  if (state.phase == BackupState::Phase::none) return out;
  out.update(Json{{"directory", state.directory},
                  {"files", state.files},
                  {"bytes", state.bytes},
                  {"bytes_total", state.bytes_total},
                  {"started_at", state.started_ms}});
  if (state.ended_ms != 0) out["ended_at"] = state.ended_ms;
  if (!state.error.empty()) out["reason"] = state.error;
  return out;
}

Json drain_json(const DrainState& state) {
  static constexpr const char* kPhases[] = {"none", "waiting", "closing", "drained"};
  return Json{{"state", kPhases[static_cast<size_t>(state.phase)]},
              {"connections", state.connections},
              {"closed", state.closed},
              {"left_ms", state.left_ms}};
}

Response start_backup(ProcessOperations& process, const Request& request) {
  BodyReader reader(request);
  const std::string directory = reader.required_text("directory");
  if (!reader.reason() && !directory.starts_with('/')) {
    reader.fail("'directory' must be an absolute path on the broker's machine, not '" + directory +
                "'");
  }
  if (auto refusal = reader.refusal()) return std::move(*refusal);
  if (auto begun = process.start_backup(directory); !begun)
    return Response::error(409, "conflict", begun.error());
  return Response::json(backup_json(process.backup()), 202);
}

Response start_drain(ProcessOperations& process, const Request& request) {
  BodyReader reader(request);
  const uint64_t timeout_ms = reader.has("timeout_ms")
                                  ? read_duration_ms(reader, "timeout_ms", {1, 0, 86'400'000})
                                  : kDrainTimeoutMs;
  if (auto refusal = reader.refusal()) return std::move(*refusal);
  process.start_drain(timeout_ms);
  return Response::json(drain_json(process.drain()), 202);
}

Response show_backup(ProcessOperations& process, const Request&) {
  return Response::json(backup_json(process.backup()));
}

Response show_drain(ProcessOperations& process, const Request&) {
  return Response::json(drain_json(process.drain()));
}

}  // namespace

/// Without a process around the broker (in tests) these are 404.
void add_process_routes(Router& router, Context& context) {
  const Routes add{router, context, "Broker", Access::monitoring};
  const auto with_process = [](Response (*handler)(ProcessOperations&, const Request&)) {
    return [handler](Context& in, const Request& request) {
      return in.process == nullptr ? Response::not_found() : handler(*in.process, request);
    };
  };
  // A backup is answered at once, and would contain its own intent.
  add(kPost, "/api/backup", with_process(start_backup), "Starts a backup of the running broker",
      "202 409")
      .needs(Access::administrator)
      .body({{"directory", Field::text, kRequired}})
      .audit({.kind = "node",
              .action = "backup",
              .text = "started a backup",
              .intent = Audit::Intent::none});
  add(kGet, "/api/backup", with_process(show_backup), "Shows the progress of the latest backup");
  add(kPost, "/api/drain", with_process(start_drain),
      "Stops accepting clients, and closes the rest with code 320 after the timeout", "202")
      .needs(Access::administrator)
      .body({{"timeout_ms", Field::duration}})
      .audit({"node", "drain", "started a drain"});
  add(kGet, "/api/drain", with_process(show_drain), "Shows the progress of the drain");
}

}  // namespace tarry::http
