// The broker's latest log lines, and those after a given line.
#include <set>

#include "http/api/common.h"
#include "tarrymq/monitor/log_readers.h"

namespace tarry::http {
namespace {

constexpr uint64_t kLinesDefault = 200;
constexpr uint64_t kLinesMax = 10'000;

Response logs(Context& context, const Request& request) {
  auto after = query_integer(request, "after", 0, 0, UINT64_MAX);
  auto count = query_integer(request, "count", kLinesDefault, 0, kLinesMax);
  if (!after || !count) return Response::bad_request(!after ? after.error() : count.error());
  const std::string level = request.query_text("level"), category = request.query_text("category");
  static const std::set<std::string> kLevels{"",        "trace", "debug",   "info",
                                             "warning", "error", "critical"};
  if (!kLevels.contains(level)) {
    return Response::bad_request("invalid level '" + level +
                                 "': must be trace, debug, info, warning, error or critical");
  }
  // Read before the lines, so that none falls between this answer and the next question.
  const uint64_t last = last_log_line();
  const bool as_text = request.query_text("format") == "text";
  Json lines = Json::array();
  std::string text;
  const auto may_see = [&](const LogReaders& readers) {
    return is_among(context.monitor, request.caller, readers);
  };
  for (const LogLine& line : recent_log_lines(*after, *count, level, may_see)) {
    if (line.number > last || (!category.empty() && line.category != category)) continue;
    if (as_text) {
      text += utc_text(line.at_ms) + "Z " + std::string(line.level) + " " + line.category + ": " +
              line.text + "\n";
    } else {
      lines.push_back(Json{{"number", line.number},
                           {"at", line.at_ms},
                           {"time", utc_text(line.at_ms) + "Z"},
                           {"level", line.level},
                           {"category", line.category},
                           {"text", line.text}});
    }
  }
  if (!as_text) return Response::json(Json{{"lines", std::move(lines)}, {"last", last}});
  return Response::text(std::move(text), "text/plain; charset=utf-8");
}

}  // namespace

void add_log_routes(Router& router, Context& context) {
  const Routes add{router, context, "Broker", Access::monitoring};
  add(kGet, "/api/logs", logs, "Lists the latest log lines, or those after line number `after`")
      .on(Work::monitoring)
      .query({{"after count", Field::integer}, "level", "category", "format"})
      .produces("application/json text/plain");
}

}  // namespace tarry::http
