#include "http/api/change_words.h"

#include <absl/strings/str_replace.h>

#include "tarrymq/broker/management/audit.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/utf8.h"

namespace tarry::http {
namespace {

constexpr size_t kReplacedFieldsMax = 20, kShownValueBytesMax = 200;

struct Verb {
  const char *present, *past;
};

Verb verb_of(const Request& request, const std::optional<Json>& old) {
  const Words& words = request.route->words;
  if (words.verb != nullptr) return {words.verb, words.past};
  if (request.method == Method::del) return {"delete", "Deleted"};
  if (!old) return {"set", "Set"};
  return old->is_null() ? Verb{"create", "Created"} : Verb{"change", "Changed"};
}

std::string short_text(const Json& value) {
  std::string text = json_text(value);
  if (text.size() <= kShownValueBytesMax) return text;
  return std::string(utf8_prefix(text, kShownValueBytesMax)) + "…";
}

/// A field that the body leaves out may keep its value, but a table in it is replaced as a whole.
void list_replaced(const Json& old, const Json& next, bool is_table,
                   std::vector<std::string>& out) {
  for (const auto& item : old.items()) {
    const auto found = next.find(item.key());
    const std::string name = "'" + item.key() + "'";
    if (found == next.end()) {
      if (is_table) out.push_back(name + " (" + short_text(item.value()) + ") is removed.");
    } else if (found->is_object() && item.value().is_object() && !is_table) {
      list_replaced(item.value(), *found, true, out);
    } else if (*found != item.value()) {
      out.push_back(name + " changes from " + short_text(item.value()) + " to " +
                    short_text(*found) + ".");
    }
  }
}

}  // namespace

std::string object_words(const Request& request) {
  const Route& route = *request.route;
  std::vector<std::pair<std::string, std::string>> names;
  for (size_t open = 0; (open = route.text.find('{', open + 1)) != std::string::npos;) {
    names.emplace_back(route.text.substr(open, route.text.find('}', open) + 1 - open),
                       "'" + request.capture(names.size()) + "'");
  }
  if (!route.query_capture.empty())
    names.emplace_back("{" + route.query_capture + "}", "'" + request.captures.back() + "'");
  std::string what(route.words.what);
  if (route.vhost_capture && !what.contains("{vhost}")) what += " in vhost {vhost}";
  return absl::StrReplaceAll(what, names);
}

std::string encoded_path(const Request& request) {
  std::string path;
  for (size_t i = 1; i < request.segments.size(); ++i)
    add_listed(path, percent_encode(request.segments[i]), "/");
  if (const std::string& name = request.route->query_capture; !name.empty())
    path += "?" + name + "=" + percent_encode(request.captures.back());
  return path;
}

std::string planned_summary(const Request& request, const std::optional<Json>& old) {
  return std::string("This will ") + verb_of(request, old).present + " " + object_words(request) +
         ".";
}

std::string done_summary(const Request& request, const std::optional<Json>& old) {
  return std::string(verb_of(request, old).past) + " " + object_words(request) + ".";
}

std::vector<std::string> replaced_fields(const Json& old, const Json& body) {
  std::vector<std::string> out;
  if (!old.is_object() || !body.is_object()) return out;
  list_replaced(without_secrets(old), without_secrets(body), false, out);
  if (const size_t all = out.size(); all > kReplacedFieldsMax + 1) {
    out.resize(kReplacedFieldsMax);
    out.push_back(std::to_string(all - kReplacedFieldsMax) + " more fields change.");
  }
  return out;
}

}  // namespace tarry::http
