#include <algorithm>
#include <array>
#include <cctype>

#include "tarrymq/broker/management/audit.h"

namespace tarry {
namespace {

constexpr const char* kHiddenSecret = "(hidden)";

bool names_a_secret(std::string name) {
  for (char& c : name) c = static_cast<char>(std::tolower(static_cast<unsigned char>(c)));
  const auto has = [&](const char* word) { return name.find(word) != std::string::npos; };
  static constexpr const char* kWords[] = {"pass", "pwd",     "secret", "token",
                                           "auth", "private", "cookie", "credential"};
  return std::ranges::any_of(kWords, has) || name.ends_with("hash") || name == "pw" ||
         name == "sig" || (name.ends_with("key") && !has("routing"));
}

void hide_secrets_in(std::string& text) {
  // A careless password may contain any character, so everything up to the last @ goes.
  const size_t scheme_end = text.find("://"), at = text.rfind('@');
  if (scheme_end != std::string::npos && at != std::string::npos && at > scheme_end)
    text.replace(scheme_end + 3, at - scheme_end - 3, kHiddenSecret);
  // Connection strings and the queries of URIs have settings such as password=...
  size_t word = 0;
  for (size_t i = 0; i < text.size(); ++i) {
    if (text[i] == '=' && names_a_secret(text.substr(word, i - word))) {
      text.replace(i + 1, std::string::npos, kHiddenSecret);
      break;
    }
    if (std::string_view("=&;?/").find(text[i]) != std::string_view::npos) word = i + 1;
  }
}

}  // namespace

nlohmann::json without_secrets(nlohmann::json value) {
  if (value.is_string()) hide_secrets_in(value.get_ref<std::string&>());
  if (!value.is_structured()) return value;
  // A parameter and a filter on a header name their value in another field.
  const bool is_secret_pair = std::ranges::any_of(std::array{"name", "header"}, [&](auto field) {
    const auto name = value.find(field);
    return name != value.end() && name->is_string() && names_a_secret(*name);
  });
  for (const auto& item : value.items()) {
    const bool hide = names_a_secret(item.key()) || (is_secret_pair && item.key() == "value");
    item.value() = hide ? kHiddenSecret : without_secrets(std::move(item.value()));
  }
  return value;
}

}  // namespace tarry
