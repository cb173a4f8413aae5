#include "broker/retry_rule_sweeps.h"

#include <algorithm>
#include <utility>

#include "broker/in_force.h"
#include "broker/queue_retry.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/shard.h"

namespace tarry {
namespace {

/// A slice tries about this many patterns, which is the number of its queues if there is one rule.
constexpr size_t kMatchesInSlice = 256;
/// A shard handles all its mail in one turn, so a slow one must not collect more slices than this.
constexpr size_t kSlicesInMailMax = 2;

}  // namespace

void RetryRuleSweeps::request(const std::shared_ptr<Vhost>& vhost, std::function<void()> done) {
  const auto [it, is_new] = sweeps_.try_emplace(vhost.get());
  (is_new ? it->second.served : it->second.waiting).push_back(std::move(done));
  if (is_new) run_slice(vhost);
}

void RetryRuleSweeps::schedule_slice(const std::shared_ptr<Vhost>& vhost) {
  if (slices_in_mail_ >= kSlicesInMailMax) return paused_.push_back(vhost);
  core_.shards[0]->post([this, vhost] { run_slice(vhost); });
}

void RetryRuleSweeps::slice_taken() {
  --slices_in_mail_;
  if (paused_.empty()) return;
  const std::shared_ptr<Vhost> vhost = std::move(paused_.front());
  paused_.pop_front();
  run_slice(vhost);
}

/// The sweep goes from the end of the index to its start. A deletion moves the last queue into the
/// gap, so a queue may be visited twice, but none is missed. New queues get their rule when they
/// are declared.
void RetryRuleSweeps::run_slice(const std::shared_ptr<Vhost>& vhost) {
  Sweep& sweep = sweeps_.at(vhost.get());
  std::vector<std::pair<std::shared_ptr<QueueHandle>, QueueSettings>> changed;
  {
    const std::unique_lock lock(core_.registry.mutex);
    const size_t cost = std::max<size_t>(vhost->retry_rules.size(), 1);
    sweep.left = std::min(sweep.left, vhost->queue_index.size());
    changed.reserve(std::min(sweep.left, kMatchesInSlice / cost + 1));
    for (size_t spent = 0; sweep.left > 0 && spent < kMatchesInSlice; spent += cost) {
      QueueEntry& entry = *vhost->queue_index.at(--sweep.left).entry;
      if (visit(*vhost, entry, sweep))
        changed.emplace_back(entry.handle, core_.registry.effective(entry.identity(), entry));
    }
  }
  for (auto& [handle, settings] : changed) handle->apply(std::move(settings));
  ++slices_in_mail_;
  after_mail(core_, [this] { slice_taken(); });
  if (sweep.left == 0) return finish(vhost);
  schedule_slice(vhost);
}

bool RetryRuleSweeps::visit(const Vhost& vhost, QueueEntry& entry, Sweep& sweep) {
  const QueueIdentity& identity = entry.identity();
  const bool had_retries = has_retries(identity, entry, entry.retry_override);
  if (!Registry::refresh_retry_rule(vhost, identity, entry)) return false;
  log_if_rule_skips(entry);
  const RetryRule* rule = ruling_retry_rule(identity, entry);
  if (rule && !had_retries) {
    entry.companion_gone_at.reset();
    if (!dead_letter_exchange_of(entry)) {
      Unprotected& queues = sweep.unprotected[rule->info.name];
      if (queues.count++ == 0) queues.example = identity.name;
    }
  }
  return true;
}

void RetryRuleSweeps::finish(const std::shared_ptr<Vhost>& vhost) {
  Sweep ended = std::move(sweeps_.extract(vhost.get()).mapped());
  for (const auto& [rule, queues] : ended.unprotected) {
    log_for("broker")->warn(
        "retry rule '{}' in vhost '{}' has turned retries on for {} queue(s) without a dead-letter "
        "exchange, such as '{}'; they drop a message that reaches the delivery limit",
        rule, vhost->name, queues.count, queues.example);
  }
  if (!ended.waiting.empty()) {
    sweeps_[vhost.get()].served = std::move(ended.waiting);
    schedule_slice(vhost);
  }
  for (const auto& done : ended.served) done();
}

}  // namespace tarry
