#pragma once

#include "oauth/provider.h"
#include "tarrymq/io/uri.h"

namespace tarry::oauth {

/// The sessions of the pages, whose tokens stay in this process. A page whose session is gone goes
/// through the provider again, which asks nothing while its own session lasts. It belongs to a
/// loop.
class Sessions {
 public:
  Sessions(EventLoop& loop, const Clock& clock, Provider& provider)
      : clock_(clock), provider_(provider), logins_(loop), renewals_(loop) {}

  // OAuth describes these.
  void begin_login(const BrowserLogin& login, const std::string& prompt,
                   const OAuth::Done<std::string>& done);
  void finish_login(const BrowserLogin& login, const std::string& code,
                    const OAuth::Done<PageSession>& done);
  void check(const std::string& id, const OAuth::Done<TokenCheck>& done);
  void end(const std::string& handle, const std::string& back_to,
           const OAuth::Done<std::string>& done);
  void end_all() { sessions_.clear(); }

 private:
  struct Session {
    size_t bytes() const {
      return access_token.size() + refresh_token.size() + id_token.size() + scopes.size();
    }

    std::string key, handle, issuer, user, subject, access_token, refresh_token, id_token;
    std::string scopes, resource;              // A renewal asks for them again.
    uint64_t expires_ms = 0, renew_at_ms = 0;  // by the system's clock
    SteadyTime ends_at;
    bool is_renewing = false, is_logged_out = false;
    bool has_other_audience = false;  // The provider's latest answer was not meant for the broker.
    std::vector<OAuth::Done<TokenCheck>> waiting;  // for the renewal
  };
  using Shared = std::shared_ptr<Session>;

  /// Sends the form with the client's login.
  void post(Calls& calls, const std::string& url, QueryPairs form, const Calls::Done& done);
  /// Checks and keeps the session's next tokens. `secret` is the code or the refresh token that was
  /// sent for them.
  void take_tokens(const Calls::Reply& reply, const Shared& session, const std::string& secret,
                   const OAuth::Done<TokenCheck>& done);
  void renew(const Shared& session);
  void finish_renewal(const Shared& session, TokenCheck check);
  void revoke(const Session& session);
  /// Returns the browser's session, which is then gone, or null.
  Shared remove(const std::string& handle);
  void make_room(const Session& added);
  uint64_t now_ms() const { return clock_.system_now().floor_ms(); }

  const Clock& clock_;
  Provider& provider_;
  Calls logins_, renewals_;  // Anybody can cause the first, which must not hold up the second.
  std::map<std::string, Shared> sessions_;  // by key, which is the hash of the id
};

}  // namespace tarry::oauth
