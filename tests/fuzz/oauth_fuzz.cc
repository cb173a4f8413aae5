#include <fnmatch.h>

#include "fuzz/fuzz_support.h"
#include "oauth/provider.h"
#include "tarrymq/runtime/text.h"

namespace {

using namespace tarry;
using namespace tarry::oauth;

constexpr uint64_t kNowMs = 1'800'000'000'000;

const Config& config() {
  static const Config made = [] {
    OAuthSettings settings;
    settings.issuer = "https://localhost";
    settings.aliases = "developers = tag:management read:*/{team}-*";
    settings.additional_scopes_keys = {"realm_access.roles", "groups"};
    return *Config::read(settings);
  }();
  return made;
}

/// The public key of RFC 7517, appendix A.1.
const Keys& keys() {
  static const Keys made = *read_key_set(parse_object(R"({"keys": [{"kty": "EC", "crv": "P-256",
      "x": "MKBCTNIcKUSDii11ySs3526iDZ8AiTo7Tu6KPAqv7D4", "kid": "1",
      "y": "4Etl6SRW2YiLUrN5vfvVHuhp7x8PxltmWWlbbM4IFyM"}]})"));
  return made;
}

void check_outcome(const TokenCheck& check) {
  FUZZ_CHECK(check.problem.empty() == (check.grant != nullptr));
  FUZZ_CHECK(check.problem == printable(check.problem, 2000));
  FUZZ_CHECK(std::ranges::all_of(check.ignored, fuzz::is_one_line));
  if (!check.grant) return;
  const TokenGrant& grant = *check.grant;
  const std::vector<std::string> scopes = grant.scopes();
  FUZZ_CHECK(!grant.user.empty() && grant.ends_ms > kNowMs && scopes.size() <= 200);
  FUZZ_CHECK(std::ranges::all_of(scopes, fuzz::is_one_line));
  FUZZ_CHECK(grant.opens("/") || !grant.allows("read", "/", "orders"));
  FUZZ_CHECK(grant.allows_key("write", "/", "x", "key") ||
             !grant.allows_key("write", "/", "x", {}));
}

/// The C library is the model. Few letters make a match likely.
void check_pattern(std::string_view symbols, std::string_view letters) {
  std::string ours, theirs, name;
  for (const unsigned char byte : symbols.substr(0, 8)) {
    ours += std::array{"a", "b", "*", "*", "%2a", "{vhost}", "{claim}"}[byte % 7];
    theirs += std::array{"a", "b", "*", "*", "\\*", "ab", "\\*"}[byte % 7];
  }
  for (const unsigned char byte : letters.substr(0, 12)) name += "ab*"[byte % 3];
  const auto pattern = ScopePattern::parse(ours, [](std::string_view) { return "*"; });
  FUZZ_CHECK(pattern &&
             pattern->matches(name, "ab") == (::fnmatch(theirs.c_str(), name.c_str(), 0) == 0));
}

}  // namespace

/// The input has up to three lines. Each parser gets the first, and all three also make a token.
extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  auto lines = items_of({reinterpret_cast<const char*>(data), size}, "\n");
  lines.resize(3);
  const std::string first(lines[0]);
  const Json document = parse_object(first);
  const std::string token =
      jose_base64(lines[1]) + "." + jose_base64(first) + "." + jose_base64(lines[2]);
  for (const std::string& forged : {first, token}) {
    const TokenCheck check = check_token(forged, config(), keys(), kNowMs);
    FUZZ_CHECK(!check.grant);
    check_outcome(check);
  }
  for (const Bearer bearer : {Bearer::client, Bearer::pages})
    check_outcome(check_claims(nullptr, document, config(), kNowMs, bearer));

  const auto read = read_key_set(document);
  FUZZ_CHECK(read ? !read->empty() : fuzz::is_one_line(read.error()));
  if (read) check_outcome(check_token(token, config(), *read, kNowMs));
  const auto ends = Endpoints::read(document, config());
  FUZZ_CHECK(fuzz::is_one_line(
      ends ? ends->keys + ends->authorization + ends->token + ends->end_session : ends.error()));
  FUZZ_CHECK(lifetime_ms_of(first) >= 1000 && lifetime_ms_of(first) <= 86'400'000);
  check_pattern(lines[1], lines[2]);
  return 0;
}
