#pragma once

#include <list>
#include <set>

#include "tarrymq/cluster/coordinator.h"
#include "unit/cluster/sim_time.h"

namespace tarry::cluster::sim {

/// An etcd in memory, with the faults that a real one has.
class SimEtcd {
 public:
  using Failure = Coordinator::Failure;
  struct Data {
    Coordinator::Snapshot keys{.revision = 1, .entries = {}};
    std::map<int64_t, std::pair<int64_t, int64_t>> leases;  // each with its length and its end
  };
  /// A transaction on `state` that its sender has given up on.
  struct Late {
    std::string node;
    Coordinator::Transaction transaction;
  };

  explicit SimEtcd(Timeline& time) : time_(time) { expire_leases(); }

  Data data;
  bool away = false;
  std::set<std::string> cut_off;  // nodes that cannot reach it
  int64_t latency_ms = 2;         // in each direction, at most
  /// Transactions on `state` from these nodes get no answer, and wait in `late`.
  std::set<std::string> delays_state_of;
  std::list<Late> late;
  /// The chances in percent that a transaction comes late, is lost, or comes twice.
  int late_percent = 0, lost_percent = 0, doubled_percent = 0;
  /// Runs after each change.
  std::function<void()> on_change;

  Result<Coordinator::Outcome, Failure> apply(const Coordinator::Transaction& transaction) {
    for (const auto& [key, revision] : transaction.expected) {
      const auto found = data.keys.entries.find(key);
      if ((found == data.keys.entries.end() ? 0 : found->second.revision) != revision)
        return Coordinator::Outcome{false, data.keys};
    }
    for (const auto& put : transaction.puts) {
      if (put.lease != 0 && !data.leases.contains(put.lease)) return lease_gone();
    }
    ++data.keys.revision;
    for (const auto& put : transaction.puts)
      data.keys.entries[put.key] = {put.value, data.keys.revision, put.lease};
    for (const std::string& key : transaction.erases) data.keys.entries.erase(key);
    changed();
    return Coordinator::Outcome{true, data.keys};
  }
  /// Returns how many of them have succeeded.
  int apply_late() {
    int succeeded = 0;
    for (const Late& one : std::exchange(late, {})) {
      const auto outcome = apply(one.transaction);
      succeeded += outcome && outcome->succeeded;
    }
    return succeeded;
  }
  void revoke(int64_t lease) {
    data.leases.erase(lease);
    if (std::erase_if(data.keys.entries, [&](auto& one) { return one.second.lease == lease; }) == 0)
      return;
    ++data.keys.revision;
    changed();
  }
  /// A new leader of etcd gives all leases their full time again.
  void extend_leases() {
    for (auto& [id, lease] : data.leases) lease.second = time_.now_ms() + lease.first;
  }
  std::string value(const std::string& key) const {
    const auto found = data.keys.entries.find(key);
    return found == data.keys.entries.end() ? "" : found->second.value;
  }

  class Client final : public Coordinator {
   public:
    Client(SimEtcd& etcd, std::string node, std::shared_ptr<Life> life)
        : etcd_(etcd), node_(std::move(node)), life_(std::move(life)) {}

    void read(Done<Snapshot> done) override {
      call<Snapshot>(std::move(done), [&etcd = etcd_] { return etcd.data.keys; });
    }
    void transact(Transaction transaction, Done<Outcome> done) override {
      Timeline& time = etcd_.time_;
      const auto apply = [&etcd = etcd_, transaction] { return etcd.apply(transaction); };
      if (etcd_.delays_state_of.contains(node_) && transaction.puts.at(0).key == "state") {
        etcd_.late.push_back({node_, transaction});
        return time_out(std::move(done));
      }
      if (time.chance(etcd_.lost_percent)) return time_out(std::move(done));
      if (time.chance(etcd_.late_percent)) {
        time.after(time.between(0, 8000), apply);
        return time_out(std::move(done));
      }
      if (time.chance(etcd_.doubled_percent) && reaches()) (void)apply();
      call<Outcome>(std::move(done), apply);
    }
    void grant(int64_t seconds, Done<Lease> done) override {
      call<Lease>(std::move(done), [&etcd = etcd_, seconds] {
        etcd.data.leases[++etcd.last_lease_] = {seconds * 1000,
                                                etcd.time_.now_ms() + seconds * 1000};
        return Lease{etcd.last_lease_, seconds};
      });
    }
    void renew(int64_t lease, Done<Lease> done) override {
      call<Lease>(std::move(done), [&etcd = etcd_, lease]() -> Result<Lease, Failure> {
        const auto found = etcd.data.leases.find(lease);
        if (found == etcd.data.leases.end()) return lease_gone();
        found->second.second = etcd.time_.now_ms() + found->second.first;
        return Lease{lease, found->second.first / 1000};
      });
    }
    void revoke(int64_t lease, Done<void> done) override {
      call<void>(std::move(done), [&etcd = etcd_, lease] {
        etcd.revoke(lease);
        return Result<void, Failure>();
      });
    }
    void inspect(std::function<void(EtcdHealth)>) override {}
    void watch(std::function<void()> changed) override {
      etcd_.watchers_.push_back({node_, life_, std::move(changed)});
    }

   private:
    bool reaches() const { return etcd_.is_reached_by(node_); }
    template <class T>
    void time_out(Done<T> done) {
      life_->after(2000, [done] { done(Failure{Failure::Kind::unknown, "timed out"}); });
    }
    template <class T>
    void call(Done<T> done, std::function<Result<T, Failure>()> work) {
      if (!reaches()) return time_out(std::move(done));
      etcd_.time_.after(etcd_.delay_ms(), [&etcd = etcd_, life = life_, done, work] {
        const auto answer = work();  // It draws delays too, so it must not be an argument.
        life->after(etcd.delay_ms(), [done, answer] { done(answer); });
      });
    }

    SimEtcd& etcd_;
    const std::string node_;
    const std::shared_ptr<Life> life_;
  };

 private:
  struct Watcher {
    std::string node;
    std::shared_ptr<Life> life;
    std::function<void()> changed;
  };
  static Failure lease_gone() { return {Failure::Kind::lease_gone, "the lease is gone"}; }
  bool is_reached_by(const std::string& node) const { return !away && !cut_off.contains(node); }
  int64_t delay_ms() { return time_.between(latency_ms / 2, latency_ms); }
  void changed() {
    watchers_.remove_if([](const Watcher& watcher) { return !watcher.life->alive(); });
    for (const Watcher& watcher : watchers_) {
      if (is_reached_by(watcher.node)) watcher.life->after(delay_ms(), watcher.changed);
    }
    if (on_change) on_change();
  }
  void expire_leases() {
    if (away) extend_leases();
    for (const auto& [id, lease] : std::map(data.leases)) {
      if (lease.second <= time_.now_ms()) revoke(id);
    }
    time_.after(250, [this] { expire_leases(); });
  }

  Timeline& time_;
  int64_t last_lease_ = 0;
  std::list<Watcher> watchers_;
};

}  // namespace tarry::cluster::sim
