#include "cluster/coordinator_session.h"

namespace tarry::cluster {
namespace {

constexpr int64_t kReadIntervalMs = 500, kAnswerPatienceMs = 4000, kRevokePatienceMs = 500;
constexpr int64_t kInspectIntervalMs = 1000;
constexpr int kOpenRequestsMax = 4;

}  // namespace

void CoordinatorSession::start() {
  started_ms_ = context_.now_ms();
  context_.ports.coordinator.watch(
      [hint = context_.on_rules([this](bool) { stale_ = true; })] { hint(true); });
}

void CoordinatorSession::step() {
  if (ending_since_ms_) return;
  const bool due = context_.since_ms(read_ms_) >= kReadIntervalMs;
  if ((stale_ && reads_ == 0) || (due && reads_ < kOpenRequestsMax)) read();
  keep_lease();
  if (inspected_ms_ && context_.since_ms(*inspected_ms_) >= kInspectIntervalMs) inspect();

  const bool undecided = read_error_.empty() && context_.since_ms(started_ms_) < kAnswerPatienceMs;
  if (reachable() == was_reachable_ || (!view_.known && undecided)) return;
  was_reachable_ = !was_reachable_;
  if (was_reachable_)
    context_.log->info("etcd answers again");
  else
    context_.log->warn("cannot reach etcd: {}", error());
}

bool CoordinatorSession::reachable() const {
  return read_error_.empty() && context_.since_ms(answered_ms_) < kAnswerPatienceMs;
}

std::string CoordinatorSession::error() const {
  if (!read_error_.empty()) return read_error_;
  return reachable() ? write_error_ : "it has not answered";
}

std::optional<int64_t> CoordinatorSession::lease_age_ms() const {
  if (renewed_ms_ == kLongAgo) return std::nullopt;
  return context_.since_ms(renewed_ms_);
}

void CoordinatorSession::read() {
  stale_ = false;
  ++reads_;
  read_ms_ = context_.now_ms();
  context_.ports.coordinator.read(context_.on_rules(
      [this, before = snapshots_](const Result<Coordinator::Snapshot, Coordinator::Failure>& got) {
        --reads_;
        if (got)
          take(*got, before);
        else if (before == snapshots_)  // Otherwise a later request has been answered.
          read_error_ = got.error().text.empty() ? "the request failed" : got.error().text;
      }));
}

void CoordinatorSession::inspect() {
  inspected_ms_.reset();
  context_.ports.coordinator.inspect(context_.on_rules([this](EtcdHealth health) {
    inspected_ms_ = context_.now_ms();
    health_ = std::move(health);
    // Otherwise step() logs the cause, which may be this node's password.
    if (!reachable() || std::exchange(logged_problem_, health_.problem) == health_.problem) return;
    health_.problem.empty() ? context_.log->info("etcd is in good health again")
                            : context_.log->warn("{}", health_.problem);
  }));
}

void CoordinatorSession::take(const Coordinator::Snapshot& snapshot, uint64_t snapshots_before) {
  answered_ms_ = context_.now_ms();
  read_error_.clear();
  // A lower revision is normally an answer that was overtaken. If its request began after the
  // present view had arrived, the coordinator itself has gone back, and the rules must see that.
  if (snapshot.revision < view_.revision && snapshots_before != snapshots_) return;
  ++snapshots_;
  view_ = ClusterView(snapshot);
}

void CoordinatorSession::keep_lease() {
  using LeaseResult = Result<Coordinator::Lease, Coordinator::Failure>;
  const int64_t now = context_.now_ms();
  if (lease_ == 0) {
    if (!grant_pace_.may_send(now)) return;
    grant_pace_.sent(now);
    context_.ports.coordinator.grant(context_.options.lease_seconds,
                                     context_.on_rules([this, now](const LeaseResult& got) {
                                       grant_pace_.answered(context_.now_ms(), got.has_value());
                                       if (!got) return note_write_error(got.error());
                                       if (lease_ != 0 || ending_since_ms_)
                                         return;  // It has no keys and will run out.
                                       write_error_.clear();
                                       lease_ = got->id;
                                       lease_ms_ = got->seconds * 1000;
                                       renewed_ms_ = renewal_sent_ms_ = now;
                                     }));
    return;
  }
  if (now - renewal_sent_ms_ < lease_ms_ / 5 || renewals_ >= kOpenRequestsMax) return;
  renewal_sent_ms_ = now;
  ++renewals_;
  context_.ports.coordinator.renew(
      lease_, context_.on_rules([this, now, lease = lease_](const LeaseResult& got) {
        --renewals_;
        if (got && lease == lease_) renewed_ms_ = std::max(renewed_ms_, now);
        if (!got && got.error().kind == Coordinator::Failure::Kind::lease_gone) lose_lease(lease);
      }));
}

void CoordinatorSession::lose_lease(int64_t lease) {
  if (lease == 0 || lease != lease_ || ending_since_ms_) return;
  context_.log->warn("this node's lease in etcd has run out; it takes a new one");
  lease_ = 0;
  stale_ = true;
}

void CoordinatorSession::note_write_error(const Coordinator::Failure& failure) {
  if (failure.kind != Coordinator::Failure::Kind::refused || failure.text == write_error_) return;
  write_error_ = failure.text;
  context_.log->error("etcd refuses a request: {}", failure.text);
}

void CoordinatorSession::transact(Coordinator::Transaction transaction, RequestPace& pace,
                                  std::function<void(Answer)> done) {
  using Kind = Coordinator::Failure::Kind;
  pace.sent(context_.now_ms());
  context_.ports.coordinator.transact(
      std::move(transaction),
      context_.on_rules([this, &pace, done = std::move(done), before = snapshots_, lease = lease_](
                            const Result<Coordinator::Outcome, Coordinator::Failure>& got) {
        pace.answered(context_.now_ms(), got.has_value());
        Answer answer = Answer::not_done;
        if (got) {
          write_error_.clear();
          take(got->after, before);
          if (got->succeeded) answer = Answer::done;
        } else {
          stale_ = true;
          note_write_error(got.error());
          if (got.error().kind == Kind::lease_gone) lose_lease(lease);
          if (got.error().kind == Kind::unknown) answer = Answer::unknown;
        }
        if (done) done(answer);
      }));
}

void CoordinatorSession::end() {
  if (ending_since_ms_) return;
  ending_since_ms_ = context_.now_ms();
  revoked_ = lease_ == 0 || !reachable();
  if (lease_ == 0) return;
  context_.ports.coordinator.revoke(
      std::exchange(lease_, 0),
      context_.on_rules([this](const Result<void, Coordinator::Failure>&) { revoked_ = true; }));
}

bool CoordinatorSession::ended() const {
  return ending_since_ms_ && (revoked_ || context_.since_ms(*ending_since_ms_) > kRevokePatienceMs);
}

}  // namespace tarry::cluster
