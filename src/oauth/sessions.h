#pragma once

#include "oauth/provider.h"
#include "tarrymq/io/percent.h"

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
    size_t bytes() const { return access_token.size() + refresh_token.size() + id_token.size(); }

    std::string handle, user, access_token, refresh_token, id_token;
    uint64_t expires_ms = 0, renew_at_ms = 0;  // by the system's clock
    SteadyTime ends_at;
    bool is_renewing = false;
    std::vector<OAuth::Done<TokenCheck>> waiting;  // for the renewal
  };
  using Shared = std::shared_ptr<Session>;

  /// Gets and checks the session's next tokens. `secret` is the code or the refresh token in
  /// `form`.
  void fetch_tokens(Calls& calls, const Shared& session, QueryPairs form, const std::string& secret,
                    const OAuth::Done<TokenCheck>& done);
  void renew(const Shared& session);
  void make_room(const Session& added);
  uint64_t now_ms() const { return clock_.system_now().floor_ms(); }

  const Clock& clock_;
  Provider& provider_;
  Calls logins_, renewals_;  // Anybody can cause the first, which must not hold up the second.
  std::map<std::string, Shared> sessions_;  // by handle, which is the hash of the id
};

}  // namespace tarry::oauth
