#pragma once

#include "oauth/calls.h"
#include "oauth/token.h"

namespace tarry::oauth {

/// What the provider's discovery document says. An address that is missing or not safe is "".
struct Endpoints {
  static Result<Endpoints, std::string> read(const Json& document, const Config& config);

  bool wants_secret_in_form = false;
  std::string keys, authorization, token, end_session, revocation;
};

/// Returns how long an answer with this Cache-Control is kept.
int64_t lifetime_ms_of(std::string_view cache_control);

/// Keeps the provider's keys and endpoints up to date. A failure leaves what is known in place. It
/// belongs to a loop.
class Provider {
 public:
  Provider(EventLoop& loop, const Clock& clock) : loop_(loop), clock_(clock) {}

  void configure(std::shared_ptr<const Config> config);
  void note_failed_reload() { is_outdated_ = true; }
  const Config& config() const { return *config_; }
  const Endpoints& endpoints() const { return endpoints_; }

  /// The first uses only the keys that are known.
  TokenCheck check(const std::string& token, Bearer bearer) const;
  void verify(std::string token, Bearer bearer, OAuth::Done<TokenCheck> done);
  void diagnose(bool anew, OAuth::Done<std::vector<OAuthStep>> done);
  /// Says whether the provider answers, as far as that can be known without asking it too often.
  void probe(OAuth::Done<bool> done);

 private:
  struct Waiter {
    LoopTimer deadline;
    size_t bytes;
    std::function<void()> then;
  };
  struct Document {
    Document(EventLoop& loop, const char* what) : name(what), refresh(loop) {}
    const char* name;
    LoopTimer refresh;
    bool is_coming = false;
    std::string problem;  // of the last attempt
    int64_t pause_ms = 0;
    SteadyTime next_demand;  // Clients cause no fetch before then.
    std::list<Waiter> waiters;
    size_t waiting_bytes = 0;
  };

  std::string discovery_url() const { return config_->issuer + std::string(kDiscoveryPath); }
  std::string keys_url() const {
    return config_->jwks_uri.empty() ? endpoints_.keys : config_->jwks_uri;
  }
  void fetch_discovery();
  void fetch_keys();
  void finish(Document& document, const std::string& problem, std::string_view cache_control);
  bool may_demand(Document& document, int64_t every_ms);
  /// Runs `then`, which holds `bytes`, when the document is no longer coming or has taken too long.
  void await(Document& document, size_t bytes, std::function<void()> then);
  static void wake(Document& document);
  void set_keys(Keys fetched);
  std::string key_names() const;
  std::vector<OAuthStep> steps() const;

  EventLoop& loop_;
  const Clock& clock_;
  std::shared_ptr<const Config> config_ = std::make_shared<Config>();
  bool is_outdated_ = false;
  Endpoints endpoints_;
  Keys fetched_keys_, keys_;  // The second also has those of the files.
  Document discovery_{loop_, "discovery document"}, key_set_{loop_, "keys"};
  Calls calls_{loop_};
};

}  // namespace tarry::oauth
