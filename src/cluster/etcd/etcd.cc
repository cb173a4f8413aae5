#include "tarrymq/cluster/etcd.h"

#include <algorithm>
#include <functional>
#include <list>
#include <map>
#include <optional>
#include <vector>

#include "cluster/etcd/etcd_inspector.h"
#include "tarrymq/io/uri.h"
#include "tarrymq/runtime/text.h"

namespace tarry::transport {
namespace {

// A quiet watch looks like a connection that something in between has forgotten, so it is replaced.
constexpr int64_t kQuietWatchPatiences = 15;
constexpr int64_t kWatchPauseMs = 50;

/// Gets the answer to one question from any member of etcd. It asks the next member when one fails
/// or is slow. It still listens to the slow one, so that an etcd that is slow everywhere works too.
/// Meanwhile it asks those again that have failed: when etcd's leader dies, that member is silent,
/// and the others fail only until they have elected a new one.
///
/// A question that is not repeatable goes to another member only if it has not been sent.
class EtcdCall {
 public:
  /// Takes the body of an answer, and returns false if it is malformed.
  using Reader = std::function<bool(std::string_view)>;
  /// Gets nothing if the reader has taken an answer.
  using Done = std::function<void(std::optional<Coordinator::Failure>)>;

  EtcdCall(EtcdMembers& members, EtcdQuestion question, Reader reader, Done done);

 private:
  struct Attempt {
    Attempt(EventLoop& loop, size_t asked) : member(asked), alarm(loop) {}
    size_t member = 0;
    bool repeated = false;  // The call does not wait for it.
    bool slow = false;
    LoopTimer alarm;
    std::optional<EtcdRequest> request;
  };
  using Attempts = std::list<Attempt>;

  Attempt& ask(size_t member);
  void ask_next_member();
  void ask_failed_members_later();
  void on_slow(Attempts::iterator attempt);
  void on_answer(Attempts::iterator attempt, Result<std::string, EtcdError> answer);
  void give_up_on_silence(Attempts::iterator attempt, int64_t silent_ms);
  void give_up(Attempts::iterator attempt, const std::string& why);
  void finish(std::optional<Coordinator::Failure> failure);

  EtcdMembers& members_;
  const EtcdQuestion question_;
  Reader reader_;
  Done done_;
  const size_t first_member_;
  size_t asked_ = 0;
  Attempts attempts_;
  std::vector<std::string> failures_;  // the latest of each member
  LoopTimer repeat_;
};

EtcdCall::EtcdCall(EtcdMembers& members, EtcdQuestion question, Reader reader, Done done)
    : members_(members),
      question_(std::move(question)),
      reader_(std::move(reader)),
      done_(std::move(done)),
      first_member_(members.preferred()),
      failures_(members.count()),
      repeat_(members.loop()) {
  ask_next_member();
  if (question_.repeatable) ask_failed_members_later();
}

EtcdCall::Attempt& EtcdCall::ask(size_t member) {
  const auto attempt = attempts_.emplace(attempts_.end(), members_.loop(), member);
  attempt->alarm.set(members_.options().patience_ms, [this, attempt] { on_slow(attempt); });
  attempt->request.emplace(members_, member, question_,
                           [this, attempt](auto answer) { on_answer(attempt, std::move(answer)); });
  return *attempt;
}

void EtcdCall::ask_next_member() { ask((first_member_ + asked_++) % members_.count()); }

void EtcdCall::ask_failed_members_later() {
  constexpr int64_t kRepeatsPerPatience = 5;
  repeat_.set(std::max<int64_t>(members_.options().patience_ms / kRepeatsPerPatience, 1), [this] {
    for (size_t member = 0; member < members_.count(); ++member) {
      const auto is_its = [member](const Attempt& attempt) { return attempt.member == member; };
      if (!failures_[member].empty() && std::none_of(attempts_.begin(), attempts_.end(), is_its))
        ask(member).repeated = true;
    }
    ask_failed_members_later();
  });
}

void EtcdCall::on_slow(Attempts::iterator attempt) {
  const int64_t patience_ms = members_.options().patience_ms;
  const bool others_left = asked_ < members_.count();
  if (!question_.repeatable && others_left && !attempt->request->may_have_arrived())
    return give_up_on_silence(attempt, patience_ms);
  members_.suspect(attempt->member);
  attempt->slow = true;
  const int64_t more_ms = question_.repeatable ? 2 * patience_ms : patience_ms;
  attempt->alarm.set(
      more_ms, [this, attempt, ms = patience_ms + more_ms] { give_up_on_silence(attempt, ms); });
  if (question_.repeatable && others_left) ask_next_member();
}

void EtcdCall::on_answer(Attempts::iterator attempt, Result<std::string, EtcdError> answer) {
  using Kind = Coordinator::Failure::Kind;
  if (answer) {
    if (!reader_(*answer))
      return give_up(attempt, "the answer does not come from etcd's JSON gateway");
    if (!attempt->slow) members_.prefer(attempt->member);
    return finish(std::nullopt);
  }
  const EtcdError error = answer.error();
  const std::string text = members_.url(attempt->member) + ": " + error.text;
  if (error.says("lease not found")) return finish(Coordinator::Failure{Kind::lease_gone, text});
  if (error.is_refusal()) {
    members_.suspect(attempt->member);  // It may belong to another etcd, with other users.
    return finish(Coordinator::Failure{Kind::refused, text});
  }
  if (!error.says("database space exceeded")) return give_up(attempt, error.text);
  // etcd carries out the write that fills its database, and then reports this error for it.
  finish(Coordinator::Failure{question_.repeatable ? Kind::refused : Kind::unknown, text});
}

void EtcdCall::give_up_on_silence(Attempts::iterator attempt, int64_t silent_ms) {
  attempt->request->note_silence();
  const std::string what = attempt->request->waits_for_login() ? " to the login" : "";
  give_up(attempt, "no answer" + what + " within " + std::to_string(silent_ms) + " ms");
}

void EtcdCall::give_up(Attempts::iterator attempt, const std::string& why) {
  failures_[attempt->member] = members_.url(attempt->member) + ": " + why;
  members_.suspect(attempt->member);
  const bool may_go_on = question_.repeatable || !attempt->request->may_have_arrived();
  attempts_.erase(attempt);
  if (may_go_on && asked_ < members_.count()) return ask_next_member();
  const auto is_repeated = [](const Attempt& other) { return other.repeated; };
  if (!std::all_of(attempts_.begin(), attempts_.end(), is_repeated)) return;
  std::string text;
  for (const std::string& failure : failures_) {
    if (!failure.empty()) add_listed(text, failure, "; ");
  }
  finish(Coordinator::Failure{Coordinator::Failure::Kind::unknown, text});
}

void EtcdCall::finish(std::optional<Coordinator::Failure> failure) {
  repeat_.cancel();
  attempts_.clear();
  std::exchange(done_, nullptr)(std::move(failure));
}

/// Keeps a watch on the cluster's keys open. Each new watch begins at the present revision and
/// counts as a change itself, so neither a gap nor a compaction can hide one.
class EtcdWatch {
 public:
  EtcdWatch(EtcdMembers& members, const std::string& prefix, std::function<void()> changed);
  ~EtcdWatch();

 private:
  void open();
  bool on_line(std::string_view line);
  void reopen_later();

  EtcdMembers& members_;
  std::function<void()> changed_;
  EtcdQuestion question_;
  std::optional<EtcdRequest> request_;
  LoopTimer alarm_;
  size_t member_ = 0;
  size_t failures_ = 0;  // since a watch last worked
};

EtcdWatch::EtcdWatch(EtcdMembers& members, const std::string& prefix, std::function<void()> changed)
    : members_(members),
      changed_(std::move(changed)),
      question_{"/v3/watch", etcd_watch_request(prefix), true,
                [this](std::string_view line) { return on_line(line); }},
      alarm_(members.loop()) {
  members_.on_suspicion([this](size_t member) {
    if (request_ && member == member_ && failures_ == 0) reopen_later();
  });
  open();
}

EtcdWatch::~EtcdWatch() { members_.on_suspicion(nullptr); }

void EtcdWatch::open() {
  member_ = (members_.preferred() + failures_++) % members_.count();
  alarm_.set(2 * members_.options().patience_ms, [this] { reopen_later(); });
  request_.emplace(members_, member_, question_, [this](const auto&) { reopen_later(); });
}

bool EtcdWatch::on_line(std::string_view line) {
  if (!etcd_watch_continues(line)) {
    // etcd cancels a watch whose token has expired, without the error that asks for a login.
    if (!etcd_error_in(line)) request_->forget_token();
    return false;
  }
  members_.note_answer(member_, line);
  if (members_.foreign(member_)) return false;
  failures_ = 0;
  alarm_.set(kQuietWatchPatiences * members_.options().patience_ms, [this] { reopen_later(); });
  changed_();
  return true;
}

void EtcdWatch::reopen_later() {
  request_.reset();
  const auto rounds = static_cast<int64_t>(failures_ / members_.count());
  const int64_t pause_ms = kWatchPauseMs * (1 + rounds * 4);
  alarm_.set(std::min(pause_ms, members_.options().patience_ms), [this] { open(); });
}

class EtcdCoordinator final : public Etcd {
 public:
  EtcdCoordinator(std::unique_ptr<EventLoop> loop, const EtcdOptions& options,
                  const std::vector<Uri>& endpoints)
      : loop_(std::move(loop)),
        prefix_("/tarrymq/" + options.cluster_name + "/"),
        uses_tls_(std::ranges::any_of(endpoints, &Uri::tls)),
        members_(*loop_, options, endpoints) {}

  ~EtcdCoordinator() override { loop_->stop(); }

  Result<void, std::string> reload(const EtcdAccess& access) override {
    TlsContext::Made tls;
    if (uses_tls_) {
      auto opened = open_client_tls({"etcd_ca_file", "etcd_cert_file", "etcd_key_file",
                                     access.ca_file, access.cert_file, access.key_file});
      if (!opened) return opened.error();
      tls = std::move(*opened);
    }
    loop_->run_and_wait([&] { members_.set_access(access, std::move(tls)); });
    return {};
  }

  void read(Done<Snapshot> done) override {
    call<Snapshot>(
        {"/v3/kv/range", etcd_range_request(prefix_), true, {}},
        [this](std::string_view answer) { return etcd_snapshot_in(answer, prefix_); },
        std::move(done));
  }

  void transact(Transaction transaction, Done<Outcome> done) override {
    call<Outcome>(
        {"/v3/kv/txn", etcd_transaction_request(transaction, prefix_), false, {}},
        [this](std::string_view answer) { return etcd_outcome_in(answer, prefix_); },
        std::move(done));
  }

  // If two members grant a lease, the unused one has no keys and expires.
  void grant(int64_t seconds, Done<Lease> done) override {
    call<Lease>(
        {"/v3/lease/grant", etcd_grant_request(seconds), true, {}},
        [](std::string_view answer) {
          const auto lease = etcd_lease_in(answer);
          return lease && lease->id != 0 && lease->seconds > 0 ? lease : std::nullopt;
        },
        std::move(done));
  }

  void renew(int64_t lease, Done<Lease> done) override {
    call<Lease>({"/v3/lease/keepalive", etcd_lease_request(lease), true, {}}, etcd_lease_in,
                [done = std::move(done)](Result<Lease, Failure> renewed) {
                  if (!renewed || renewed->seconds > 0) return done(std::move(renewed));
                  done(Failure{Failure::Kind::lease_gone, "the lease in etcd has expired"});
                });
  }

  void revoke(int64_t lease, Done<void> done) override {
    call<Lease>({"/v3/lease/revoke", etcd_lease_request(lease), true, {}}, etcd_lease_in,
                [done = std::move(done)](const Result<Lease, Failure>& revoked) {
                  if (revoked || revoked.error().kind == Failure::Kind::lease_gone) return done({});
                  done(revoked.error());
                });
  }

  void inspect(std::function<void(EtcdHealth)> done) override {
    loop_->post([this, done = std::move(done)] { inspector_.inspect(done); });
  }

  void watch(std::function<void()> changed) override {
    loop_->post(
        [this, changed = std::move(changed)] { watch_.emplace(members_, prefix_, changed); });
  }

 private:
  template <class T>
  void call(EtcdQuestion question, std::function<std::optional<T>(std::string_view)> parse,
            Done<T> done) {
    const auto value = std::make_shared<std::optional<T>>();
    begin_call(
        std::move(question),
        [value, parse = std::move(parse)](std::string_view answer) {
          *value = parse(answer);
          return value->has_value();
        },
        [value, done = std::move(done)](std::optional<Failure> failure) {
          failure ? done(std::move(*failure)) : done(std::move(**value));
        });
  }

  void begin_call(EtcdQuestion question, EtcdCall::Reader reader, EtcdCall::Done done) {
    loop_->post([this, question = std::move(question), reader = std::move(reader),
                 done = std::move(done)]() mutable {
      const uint64_t id = next_id_++;
      calls_.try_emplace(id, members_, std::move(question), std::move(reader),
                         [this, id, finish = std::move(done)](std::optional<Failure> failure) {
                           calls_.erase(id);
                           finish(std::move(failure));
                         });
    });
  }

  const std::unique_ptr<EventLoop> loop_;
  const std::string prefix_;
  const bool uses_tls_;

  // The rest belongs to the loop.
  EtcdMembers members_;
  EtcdInspector inspector_{members_};
  uint64_t next_id_ = 0;
  std::map<uint64_t, EtcdCall> calls_;
  std::optional<EtcdWatch> watch_;
};

}  // namespace
}  // namespace tarry::transport

namespace tarry {

Result<std::unique_ptr<Etcd>, std::string> open_etcd(const EtcdOptions& options) {
  std::vector<Uri> endpoints;
  for (const std::string& text : options.endpoints) {
    const auto url = Uri::parse(text, kUrlForm);
    if (!url) return "etcd_endpoints: " + url.error();
    endpoints.push_back(*url);
  }
  auto loop = EventLoop::start("tarry-etcd");
  if (!loop) return loop.error();
  std::unique_ptr<Etcd> etcd =
      std::make_unique<transport::EtcdCoordinator>(std::move(*loop), options, endpoints);
  if (const auto loaded = etcd->reload(options.access); !loaded) return loaded.error();
  return etcd;
}

}  // namespace tarry
