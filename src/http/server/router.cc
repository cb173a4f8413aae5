#include "http/server/router.h"

#include <algorithm>

#include "tarrymq/runtime/text.h"

namespace tarry::http {
namespace {

bool fits(const Route& route, const std::vector<std::string>& segments) {
  if (route.pattern.size() != segments.size()) return false;
  for (size_t i = 0; i < segments.size(); ++i) {
    if (route.pattern[i] != "{}" && route.pattern[i] != segments[i]) return false;
  }
  return true;
}

std::optional<size_t> vhost_capture_of(std::string_view pattern) {
  const size_t at = pattern.find("{vhost}");
  if (at == std::string_view::npos) return std::nullopt;
  return static_cast<size_t>(
      std::count(pattern.begin(), pattern.begin() + static_cast<std::ptrdiff_t>(at), '{'));
}

void set_pattern(Route& route, std::string_view pattern) {
  route.text = pattern.substr(0, pattern.find('?'));
  route.pattern.clear();
  for (const std::string_view segment : items_of(std::string_view(route.text).substr(1), "/"))
    route.pattern.emplace_back(segment.starts_with('{') ? "{}" : segment);
  route.vhost_capture = vhost_capture_of(route.text);
  route.query_capture = pattern.substr(std::min(route.text.size() + 1, pattern.size()));
}

/// Literal patterns shadow those with braces: "/api/queues/detailed" is no vhost of that name.
size_t literal_count(const Route& route) {
  return route.pattern.size() - static_cast<size_t>(std::ranges::count(route.pattern, "{}"));
}

}  // namespace

std::string_view method_name(Method method) {
  constexpr std::string_view kNames[] = {"GET", "PUT", "POST", "DELETE", ""};  // as in Method
  return kNames[static_cast<size_t>(method)];
}

std::vector<Field> single_fields(std::span<const Field> fields) {
  std::vector<Field> all;
  for (const Field& field : fields) {
    if (field.name.empty())
      std::ranges::copy(single_fields(field.parts()), std::back_inserter(all));
    for (const std::string_view name : items_of(field.name, " "))
      all.emplace_back(field).name = name;
  }
  return all;
}

Row Router::add(Method method, std::string_view pattern, Access access, Handler handler,
                const char* chapter, const char* summary, const char* statuses) {
  if (statuses == nullptr) statuses = method == kGet ? "200" : "204";
  routes_.push_back({method, access, std::move(handler), chapter, summary, statuses});
  set_pattern(routes_.back(), pattern);
  return Row(routes_);
}

Row Row::query(std::span<const Field> fields) {
  std::ranges::copy(single_fields(fields), std::back_inserter(routes_.back().query));
  return *this;
}

Row Row::body(std::span<const Field> fields) {
  std::ranges::copy(single_fields(fields), std::back_inserter(routes_.back().body));
  return *this;
}

Row Row::also(std::string_view pattern) {
  routes_.push_back(routes_.back());
  set_pattern(routes_.back(), pattern);
  return *this;
}

Router::Match Router::match(Method method, const std::vector<std::string>& segments) const {
  size_t best = 0;
  for (const Route& route : routes_) {
    if (fits(route, segments)) best = std::max(best, literal_count(route));
  }
  Match found;
  for (const Route& route : routes_) {
    if (literal_count(route) != best || !fits(route, segments)) continue;
    add_listed(found.allow, method_name(route.method));
    if (route.method == Method::get) found.allow += ", HEAD";
    if (route.method != method || found.route != nullptr) continue;
    found.route = &route;
    for (size_t i = 0; i < segments.size(); ++i) {
      if (route.pattern[i] == "{}") found.captures.push_back(segments[i]);
    }
  }
  return found;
}

}  // namespace tarry::http
