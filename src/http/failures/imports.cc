// Imports the lines of an export, and lets queues move between brokers (job-spec 30 to 36).
#include "tarrymq/broker/management/imports.h"

#include "http/api/common.h"
#include "http/json/record_json.h"
#include "tarrymq/runtime/text.h"

namespace tarry::http {
namespace {

constexpr size_t kImportedLinesMax = 10'000;

struct ImportLines {
  std::vector<ImportedMessage> messages;
  std::vector<size_t> numbers;  // of their lines
  std::map<size_t, std::string> errors;
};

std::optional<ImportLines> read_lines(const Request& request) {
  const std::string target = request.query_text("target"), label = request.query_text("label");
  const uint64_t label_hash = label.empty() ? 0 : stable_hash(label);
  ImportLines lines;
  std::string_view rest = request.body;
  for (size_t number = 1; !rest.empty(); ++number) {
    const std::string_view line = rest.substr(0, rest.find('\n'));
    rest.remove_prefix(std::min(line.size() + 1, rest.size()));
    if (line.find_first_not_of(" \t\r") == std::string_view::npos) continue;
    if (lines.messages.size() + lines.errors.size() == kImportedLinesMax) return std::nullopt;
    auto message = read_exported(line, label_hash);
    if (!message) {
      lines.errors[number] = message.error();
      continue;
    }
    if (!target.empty()) message->queue = target;
    lines.messages.push_back(std::move(*message));
    lines.numbers.push_back(number);
  }
  return lines;
}

void import_messages(Context& context, std::shared_ptr<Request> request, Responder responder) {
  for (const auto& [key, value] : request->query) {
    if (key == "dry_run" ? value == "true" || value == "false"
                         : (key == "target" || key == "label") && !value.empty())
      continue;
    return responder.send(Response::bad_request(
        "'" + key + "' is no valid parameter; valid ones: target, label, dry_run=true"));
  }
  auto lines = read_lines(*request);
  if (!lines) return responder.send(Response::bad_request("a request has at most 10000 lines"));
  request->body = {};
  request->audit.is_dry_run = request->query_flag("dry_run");
  std::vector<std::string> queues;
  for (const ImportedMessage& message : lines->messages) queues.push_back(message.queue);
  const auto report = [request, queues = std::move(queues), numbers = std::move(lines->numbers),
                       unread =
                           std::move(lines->errors)](const std::vector<ImportResult>& results) {
    std::map<size_t, std::string> errors = unread;
    std::map<std::string, uint64_t> imported_into;
    uint64_t imported = 0, known = 0;
    for (size_t i = 0; i < results.size(); ++i) {
      if (!results[i].error.empty()) {
        errors[numbers[i]] = results[i].error;
      } else if (results[i].is_known) {
        ++known;
      } else {
        ++imported;
        ++imported_into[queues[i]];
      }
    }
    request->audit.objects.emplace(imported_into.begin(), imported_into.end());
    Json failed = Json::array();
    for (const auto& [line, reason] : errors)
      failed.push_back({{"line", line}, {"reason", reason}});
    return Response::json({{"imported", imported}, {"skipped", known}, {"failed", failed}});
  };
  context.broker.imports->import(login_of(*request), request->capture(0),
                                 std::move(lines->messages), request->audit.is_dry_run,
                                 answer_by(std::move(responder), report));
}

// -- Moves

Response list_moves(Context& context, const Request&) {
  Json moves = Json::array();
  for (const QueueMove& move : context.broker.imports->moves()) {
    const char* direction = move.moving == Moving::in ? "in" : "out";
    moves.push_back({{"vhost", move.vhost},
                     {"name", move.queue},
                     {"direction", move.moving == Moving::no ? Json() : Json(direction)},
                     {"has_ids", move.has_ids},
                     {"paused", move.is_paused},
                     {"has_cancels", move.moving == Moving::in && move.has_news},
                     {"ids_left", move.moving == Moving::out && move.has_news},
                     {"handed_over", move.handed_over}});
  }
  return Response::json(moves);
}

void begin_move(Context& context, std::shared_ptr<Request> request, Responder responder) {
  BodyReader reader(*request);
  const std::string direction = reader.required_text("direction");
  if (direction != "in" && direction != "out") reader.fail("'direction' must be in or out");
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  context.broker.imports->set_moving(request->capture(0), request->capture(1),
                                     direction == "in" ? Moving::in : Moving::out,
                                     no_content(std::move(responder)));
}

void end_move(Context& context, std::shared_ptr<Request> request, Responder responder) {
  context.broker.imports->set_moving(request->capture(0), request->capture(1), Moving::no,
                                     no_content(std::move(responder)));
}

}  // namespace

void add_import_routes(Router& router, Context& context) {
  const Routes add{router, context, "Failures"};
  add(kPost, "/api/messages/{vhost}/import", import_messages,
      "Imports the messages of an export, whose lines are the body", "200 503")
      .on(Work::bulk)
      .query({"target label", {"dry_run", Field::flag}})
      .large()
      .audit({"queue", "import", "imported #"});
  const Routes admin{router, context, "Queues", Access::administrator};
  admin(kGet, "/api/moves", list_moves, "Lists the queues that are moving or paused, or have ids")
      .on(Work::listing);
  admin(kPut, "/api/moves/{vhost}/{name}", begin_move,
        "Lets a queue move in from another broker, or out to one")
      .strict_body({{"direction", Field::text, kRequired}})
      .audit({"queue", "move", "started its move"});
  admin(kDelete, "/api/moves/{vhost}/{name}", end_move, "Ends the move of a queue")
      .audit({"queue", "move", "ended its move"});
}

}  // namespace tarry::http
