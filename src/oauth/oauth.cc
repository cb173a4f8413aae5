#include "tarrymq/oauth/oauth.h"

#include <atomic>
#include <mutex>

#include "oauth/sessions.h"

namespace tarry {

/// The thread, and what belongs to it.
struct OAuthThread {
  OAuthThread(std::unique_ptr<EventLoop> started, const Clock& clock)
      : loop(std::move(started)), provider(*loop, clock), sessions(*loop, clock, provider) {}
  ~OAuthThread() { loop->stop(); }

  const std::unique_ptr<EventLoop> loop;
  oauth::Provider provider;
  oauth::Sessions sessions;
};

struct OAuth::State {
  explicit State(const Clock& time) : clock(time) {}
  void post(std::function<void(OAuthThread&)> work) {
    const std::lock_guard lock(mutex);
    if (thread) thread->loop->post([&own = *thread, work = std::move(work)] { work(own); });
  }

  const Clock& clock;
  std::atomic<bool> takes_tokens = false, takes_local_users = true;
  std::atomic<size_t> queued_bytes = 0;
  std::mutex mutex;  // guards what follows
  PagesOffer pages;
  std::unique_ptr<OAuthThread> thread;
};

OAuth::OAuth(const Clock& clock) : state_(std::make_unique<State>(clock)) {}
OAuth::~OAuth() { stop(); }

std::string OAuth::configure(const OAuthSettings& settings) {
  auto read = oauth::Config::read(settings);
  if (!read) return read.error();
  const auto config = std::make_shared<const oauth::Config>(std::move(*read));
  {
    const std::lock_guard lock(state_->mutex);
    if (config->takes_tokens && !state_->thread) {
      auto loop = EventLoop::start("tarry-oauth");
      if (!loop) return loop.error();
      state_->thread = std::make_unique<OAuthThread>(std::move(*loop), state_->clock);
    }
    state_->pages = config->pages;
  }
  state_->post([config](OAuthThread& own) {
    const oauth::Config& old = own.provider.config();
    // Another provider must not get the refresh tokens.
    if (!config->takes_tokens || config->issuer != old.issuer || config->client_id != old.client_id)
      own.sessions.end_all();
    own.provider.configure(config);
  });
  state_->takes_tokens = config->takes_tokens;
  state_->takes_local_users = config->takes_local_users;
  return {};
}

void OAuth::note_failed_reload() {
  state_->post([](OAuthThread& own) { own.provider.note_failed_reload(); });
}

void OAuth::stop() {
  std::unique_ptr<OAuthThread>
      ending;  // It ends after the unlock, since an answer may need the lock.
  const std::lock_guard lock(state_->mutex);
  ending.swap(state_->thread);
}

bool OAuth::takes_tokens() const { return state_->takes_tokens; }
bool OAuth::takes_local_users() const { return state_->takes_local_users; }

PagesOffer OAuth::pages() const {
  const std::lock_guard lock(state_->mutex);
  return state_->pages;
}

void OAuth::verify(std::string token, Done<TokenCheck> done) {
  constexpr size_t kQueuedBytesMax = 8 << 20, kAnswerBytes = 512;
  if (const std::string_view bare = token_in(token); !bare.empty()) token = std::string(bare);
  if (token.size() > oauth::kTokenBytesMax) return done(oauth::check_token(token, {}, {}, 0));
  if (state_->queued_bytes > kQueuedBytesMax)
    return done(
        oauth::refusal("too many tokens wait for their check", TokenCheck::Fault::unavailable));
  state_->queued_bytes += token.size() + kAnswerBytes;
  state_->post([this, token = std::move(token), done = std::move(done)](OAuthThread& own) {
    state_->queued_bytes -= token.size() + kAnswerBytes;
    own.provider.verify(token, oauth::Bearer::client, done);
  });
}

void OAuth::diagnose(bool anew, const Done<std::vector<OAuthStep>>& done) {
  state_->post([=](OAuthThread& own) { own.provider.diagnose(anew, done); });
}

void OAuth::begin_login(const BrowserLogin& login, const std::string& prompt,
                        const Done<std::string>& done) {
  state_->post([=](OAuthThread& own) { own.sessions.begin_login(login, prompt, done); });
}

void OAuth::finish_login(const BrowserLogin& login, const std::string& code,
                         const Done<PageSession>& done) {
  state_->post([=](OAuthThread& own) { own.sessions.finish_login(login, code, done); });
}

void OAuth::check_session(const std::string& id, const Done<TokenCheck>& done) {
  state_->post([=](OAuthThread& own) { own.sessions.check(id, done); });
}

void OAuth::end_session(const std::string& handle, const std::string& back_to,
                        const Done<std::string>& done) {
  state_->post([=](OAuthThread& own) { own.sessions.end(handle, back_to, done); });
}

}  // namespace tarry
