#include <algorithm>
#include <array>
#include <cctype>

#include "tarrymq/broker/management/audit.h"
#include "tarrymq/io/uri.h"
#include "tarrymq/runtime/text.h"

namespace tarry {
namespace {

bool names_a_secret(std::string name) {
  name = in_lower_case(name);
  const auto has = [&](const char* word) { return name.find(word) != std::string::npos; };
  static constexpr const char* kWords[] = {"pass", "pwd",     "secret", "token",
                                           "auth", "private", "cookie", "credential"};
  return std::ranges::any_of(kWords, has) || name.ends_with("hash") || name == "pw" ||
         name == "sig" || name == "dest-http-headers" ||
         (name.ends_with("key") && !has("routing") && !has("exchange-key"));
}

/// Returns where the rest of the text may be a secret. Connection strings and the queries of URIs
/// have settings such as password=..., and in the address of a link any setting may be one.
size_t secret_tail(const std::string& text, bool is_address) {
  size_t word = 0;
  for (size_t i = 0; i < text.size(); ++i) {
    if (text[i] == '?' && is_address) return i + 1;
    if (text[i] == '=' && names_a_secret(text.substr(word, i - word))) return i + 1;
    if (std::string_view("=&;?/").find(text[i]) != std::string_view::npos) word = i + 1;
  }
  return std::string::npos;
}

void hide_secrets_in(std::string& text, bool is_address) {
  if (!is_address && text.find_first_of("=@") == std::string::npos) return;
  // Nobody can tell where the password is in a mistyped address.
  const auto uri = LinkUri::parse(is_address ? text : "");
  if (is_address && !uri) {
    text = kHiddenSecret;
    return;
  }
  // A careless password may contain any character, so everything up to the last @ goes. If that is
  // in the tail, it may belong to either secret, and nothing after the scheme is safe.
  const size_t scheme_end = text.find("://"), at = text.rfind('@');
  const bool has_login = at != std::string::npos && at > scheme_end;
  size_t tail = secret_tail(text, is_address);
  if (uri && uri->path.size() > 1) tail = std::min(tail, text.find('/', scheme_end + 3) + 1);
  if (has_login && at >= tail) tail = std::min(tail, scheme_end + 3);
  if (tail != std::string::npos) text.replace(tail, std::string::npos, kHiddenSecret);
  if (has_login && at < tail) text.replace(scheme_end + 3, at - scheme_end - 3, kHiddenSecret);
}

void hide_secrets_below(nlohmann::json& value, bool is_address) {
  if (value.is_string()) hide_secrets_in(value.get_ref<std::string&>(), is_address);
  if (!value.is_structured()) return;
  // A parameter and a filter on a header name their value in another field.
  const bool is_secret_pair = std::ranges::any_of(std::array{"name", "header"}, [&](auto field) {
    const auto name = value.find(field);
    return name != value.end() && name->is_string() && names_a_secret(*name);
  });
  for (const auto& item : value.items()) {
    if (names_a_secret(item.key()) || (is_secret_pair && item.key() == "value")) {
      item.value() = kHiddenSecret;
    } else {
      hide_secrets_below(item.value(), is_address || item.key().ends_with("uri") ||
                                           item.key() == "dest-http-proxy");
    }
  }
}

}  // namespace

nlohmann::json without_secrets(nlohmann::json value) {
  hide_secrets_below(value, false);
  return value;
}

}  // namespace tarry
