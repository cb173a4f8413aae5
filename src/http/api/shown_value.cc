#include "http/api/shown_value.h"

#include <algorithm>

#include "tarrymq/runtime/text.h"

namespace tarry::http {
namespace {

std::optional<Json> value_in(const Audit& row, const Response& shown) {
  if (shown.status == 404) return Json();
  if (shown.status != 200 || shown.rest) return std::nullopt;
  const Json whole = Json::parse(shown.body, nullptr, false);
  const Json::json_pointer part(row.part);
  if (whole.is_discarded() || !whole.contains(part) || whole[part].empty()) return Json();
  if (row.fields.empty()) return whole[part];
  Json value = Json::object();
  for (const auto& item : whole[part].items()) {
    const bool is_listed = std::ranges::count(items_of(row.fields, " "), item.key()) > 0;
    if (is_listed != row.fields.starts_with('-')) value[item.key()] = item.value();
  }
  return value;
}

std::string version_of(const Response& shown) {
  const auto found = std::ranges::find_if(
      shown.headers, [](const auto& header) { return header.first == kVersionHeader; });
  return found == shown.headers.end() ? "" : found->second;
}

class CallingSink final : public Responder::Sink {
 public:
  explicit CallingSink(std::function<void(Response)> then) : then_(std::move(then)) {}
  void deliver(Response response) override { then_(std::move(response)); }
  void run_later(std::function<void()> work) override { work(); }

 private:
  const std::function<void(Response)> then_;
};

}  // namespace

void ShownValues::read(const Route& route, const Request& request,
                       std::function<void(ShownValue)> then) {
  const Audit& row = route.audit;
  if (row.shown_by.empty()) return then({});
  auto get = std::make_shared<Request>();
  get->caller = request.caller;
  size_t captures = 0;
  for (const std::string_view segment : items_of(row.shown_by.substr(1), "/"))
    get->segments.emplace_back(segment.starts_with('{') ? request.capture(captures++) : segment);
  auto match = router_.match(Method::get, get->segments);
  if (match.route == nullptr) return then({});
  get->captures = std::move(match.captures);
  if (!match.route->query_capture.empty()) get->captures.push_back(request.capture(captures));
  // Making and parsing a whole object could take longer than the change.
  const std::string_view part = row.part;
  if (part.empty() && !row.fields.empty() && !row.fields.starts_with('-'))
    std::ranges::replace(get->query.emplace_back("columns", row.fields).second, ' ', ',');
  if (part.rfind('/') == 0) get->query.emplace_back("columns", part.substr(1));
  const Responder to =
      reader_.adopt(Responder(std::make_shared<CallingSink>([row, then](const Response& shown) {
        then({value_in(row, shown), shown.status, version_of(shown)});
      })));
  to.go_on_later([shows = match.route, get, to] { shows->handler(get, to); });
}

}  // namespace tarry::http
