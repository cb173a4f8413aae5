#pragma once

#include "fuzz/fuzz_support.h"
#include "tarrymq/routing/exchange.h"
#include "unit/session/harness.h"

namespace tarry::testing {

/// A fake vhost that also applies each declaration, binding and deletion to real exchanges. It
/// answers as the fake does, so a binding that an exchange refuses does not close the channel.
class RoutingVhost final : public FakeVhost {
 public:
  using FakeVhost::FakeVhost;

  void declare_exchange(const Actor& actor, ExchangeDeclare d, VhostAnswer<void> done) override {
    if (const auto type = exchange_type_of(d.type)) {
      if (auto made = Exchange::create({d.name, *type, false, false, false, d.arguments}))
        real_.emplace(d.name, std::move(*made));
    }
    FakeVhost::declare_exchange(actor, std::move(d), std::move(done));
  }
  void delete_exchange(const Actor& actor, std::string n, bool unused,
                       VhostAnswer<void> done) override {
    unbind_everywhere(Destination::to_exchange(n));
    real_.erase(n);
    FakeVhost::delete_exchange(actor, std::move(n), unused, std::move(done));
  }
  void delete_queue(const Actor& actor, std::string n, bool unused, bool empty,
                    VhostAnswer<uint64_t> done) override {
    unbind_everywhere(destination(n, true));
    for (auto& fanout : exchanges) std::erase(fanout.second, n);
    FakeVhost::delete_queue(actor, std::move(n), unused, empty, std::move(done));
  }
  void bind(const Actor& actor, BindingSpec b, VhostAnswer<void> done) override {
    const Destination to = destination(b.destination, b.destination_is_queue);
    const auto source = real_.find(b.source);
    if (source != real_.end() && source->second->bind(to, b.routing_key, b.arguments)) {
      const auto is_new = source->second->bind(to, b.routing_key, b.arguments);
      FUZZ_CHECK(is_new.has_value() && !*is_new);
      RouteMatches matches;
      source->second->match(b.routing_key, as_bytes(b.arguments.encode()), matches, nullptr);
    }
    FakeVhost::bind(actor, std::move(b), std::move(done));
  }
  void unbind(const Actor& actor, BindingSpec b, VhostAnswer<void> done) override {
    if (const auto source = real_.find(b.source); source != real_.end()) {
      const Destination to = destination(b.destination, b.destination_is_queue);
      source->second->unbind(to, b.routing_key, b.arguments);
      FUZZ_CHECK(!source->second->unbind(to, b.routing_key, b.arguments));
    }
    FakeVhost::unbind(actor, std::move(b), std::move(done));
  }

 private:
  static Destination destination(const std::string& n, bool is_queue) {
    return is_queue ? Destination::to_queue(QueueId{std::hash<std::string>()(n) | 1}, n)
                    : Destination::to_exchange(n);
  }
  void unbind_everywhere(const Destination& to) {
    for (const auto& named : real_) named.second->unbind_all(to);
  }

  std::map<std::string, std::unique_ptr<Exchange>> real_;
};

}  // namespace tarry::testing
