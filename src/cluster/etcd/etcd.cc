#include "tarrymq/cluster/etcd.h"

#include <algorithm>
#include <map>

#include "cluster/etcd/etcd_call.h"
#include "cluster/etcd/etcd_inspector.h"
#include "cluster/etcd/etcd_watch.h"
#include "tarrymq/io/uri.h"

namespace tarry::transport {
namespace {

class EtcdCoordinator final : public Etcd {
 public:
  EtcdCoordinator(std::unique_ptr<EventLoop> loop, const EtcdOptions& options,
                  const std::vector<EtcdEndpoint>& endpoints)
      : loop_(std::move(loop)),
        prefix_("/tarrymq/" + options.cluster_name + "/"),
        uses_tls_(std::ranges::any_of(endpoints, &EtcdEndpoint::https)),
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
  std::vector<transport::EtcdEndpoint> endpoints;
  for (const std::string& text : options.endpoints) {
    const auto url = Uri::parse(text, kUrlForm);
    if (!url) return "etcd_endpoints: " + url.error();
    endpoints.push_back({url->tls, url->where});
  }
  auto loop = EventLoop::start("tarry-etcd");
  if (!loop) return loop.error();
  std::unique_ptr<Etcd> etcd =
      std::make_unique<transport::EtcdCoordinator>(std::move(*loop), options, endpoints);
  if (const auto loaded = etcd->reload(options.access); !loaded) return loaded.error();
  return etcd;
}

}  // namespace tarry
