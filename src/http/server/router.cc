#include "http/server/router.h"

#include <algorithm>

#include "tarrymq/runtime/text.h"

namespace tarry::http {
namespace {

constexpr std::string_view kCapture = "{}";

bool fits(const Route& route, const std::vector<std::string>& segments) {
  if (route.pattern.size() != segments.size()) return false;
  for (size_t i = 0; i < segments.size(); ++i) {
    if (route.pattern[i] != kCapture && route.pattern[i] != segments[i]) return false;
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
  return route.pattern.size() - static_cast<size_t>(std::ranges::count(route.pattern, kCapture));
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
  return place({method, access, std::move(handler), chapter, summary, statuses}, pattern);
}

Row Router::place(Route route, std::string_view pattern) {
  set_pattern(route, pattern);
  by_subject_[route.pattern.size() > 1 ? route.pattern[1] : "{}"].push_back(routes_.size());
  return {*this, routes_.emplace_back(std::move(route))};
}

Row Row::query(std::span<const Field> fields) {
  std::ranges::copy(single_fields(fields), std::back_inserter(route_.query));
  return *this;
}

Row Row::body(std::span<const Field> fields) {
  std::ranges::copy(single_fields(fields), std::back_inserter(route_.body));
  return *this;
}

Row Row::also(std::string_view pattern) { return router_.place(route_, pattern); }

Router::Match Router::match(Method method, const std::vector<std::string>& segments) const {
  std::vector<const Route*> fitting;
  size_t best = 0;
  const auto try_subject = [&](std::string_view subject) {
    const auto found = by_subject_.find(subject);
    if (found == by_subject_.end()) return;
    for (const size_t position : found->second) {
      if (!fits(routes_[position], segments)) continue;
      fitting.push_back(&routes_[position]);
      best = std::max(best, literal_count(routes_[position]));
    }
  };
  if (segments.size() > 1 && segments[1] != kCapture) try_subject(segments[1]);
  try_subject(kCapture);
  std::ranges::sort(fitting);
  Match found;
  for (const Route* one : fitting) {
    const Route& route = *one;
    if (literal_count(route) != best) continue;
    add_listed(found.allow, method_name(route.method));
    if (route.method == Method::get) found.allow += ", HEAD";
    if (route.method != method || found.route != nullptr) continue;
    found.route = &route;
    for (size_t i = 0; i < segments.size(); ++i) {
      if (route.pattern[i] == kCapture) found.captures.push_back(segments[i]);
    }
  }
  return found;
}

}  // namespace tarry::http
