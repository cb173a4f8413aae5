#pragma once

#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "tarrymq/oauth/grant.h"
#include "tarrymq/runtime/clock.h"

namespace tarry {

/// The daemon's settings of these names, with auth_ or oauth_ before them.
struct OAuthSettings {
  std::vector<std::string> backends{"local", "oauth"};
  std::string issuer, jwks_uri, ca, resource_server_id = "tarrymq", audience;
  std::string scope_prefix = "{id}.", aliases;
  std::vector<std::string> key_files, algorithms, username_claims, additional_scopes_keys;
  std::vector<std::string> service_subjects;
  bool verify_aud = true, pages_passwords = true;
  uint64_t clock_skew_s = 30;
  std::string client_id, client_secret, client_secret_file;
  std::vector<std::string> pages_url, pages_scopes;
};

/// An address at which browsers reach the pages. Neither the URL nor its path ends with a slash.
struct PagesAddress {
  std::string url, host, path;  // The host is as a browser sends it.
  uint16_t port = 0;
  bool is_https = false;
};

/// What the login page offers.
struct PagesOffer {
  std::vector<PagesAddress> addresses;  // none if the pages do not use the provider
  std::string provider;                 // its host
  bool passwords = true;
  bool may_name_resource = false;  // The audience has the form that RFC 8707 demands.
};

/// The login of a browser that is on its way to the provider or back.
struct BrowserLogin {
  std::string redirect_uri, state, verifier;
  std::string handle;  // The browser keeps it for all its logins. It can only end a session.
  bool names_resource = false;  // It also asks for the audience as RFC 8707 does.
};

inline constexpr uint64_t kPageSessionSecondsMax = 8ULL * 3600;

struct PageSession {
  std::string problem{};  // If it is not empty, there is no session.
  bool provider_refused = false;
  bool needs_resource = false;  // Another login with `names_resource` may succeed.
  std::string id{};
  uint64_t lifetime_s = 0;
};

/// One line of `tarrymqctl check_oauth`.
struct OAuthStep {
  std::string name;
  bool ok = true;
  std::string text;
  bool is_warning = false;
};

/// Verifies tokens, and keeps the sessions of the pages. A process has one, so that a follower
/// knows the keys before it leads. Any thread may call it, and only configure() and stop() wait.
/// Answers come at once or on its own thread, which starts when there is an issuer.
class OAuth {
 public:
  template <class Outcome>
  using Done = std::function<void(Outcome)>;

  explicit OAuth(const Clock& clock);
  ~OAuth();

  /// Returns "" or a line for the operator, in which case the earlier settings stay.
  std::string configure(const OAuthSettings& settings);
  /// diagnose() reports it until configure() succeeds.
  void note_failed_reload();
  /// No answer comes after it has returned.
  void stop();

  bool takes_tokens() const;
  bool takes_local_users() const;
  PagesOffer pages() const;

  // The rest needs takes_tokens() to have been true.

  void verify(std::string token, Done<TokenCheck> done);
  /// Reports on the settings and the provider. With `anew`, it first asks the provider again.
  void diagnose(bool anew, const Done<std::vector<OAuthStep>>& done);

  /// Answers with the provider's page for this login, or with "" if the provider is not available.
  void begin_login(const BrowserLogin& login, const std::string& prompt,
                   const Done<std::string>& done);
  /// The new session replaces the one with the same handle.
  void finish_login(const BrowserLogin& login, const std::string& code,
                    const Done<PageSession>& done);
  void check_session(const std::string& id, const Done<TokenCheck>& done);
  /// Answers with the provider's page for a logout, or else with `back_to`. If that is empty, it
  /// does not ask the provider.
  void end_session(const std::string& handle, const std::string& back_to,
                   const Done<std::string>& done);

 private:
  struct State;
  const std::unique_ptr<State> state_;
};

}  // namespace tarry
