#include <absl/strings/ascii.h>
#include <fmt/core.h>
#include <openssl/evp.h>

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <list>
#include <map>
#include <memory>
#include <mutex>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "broker/core.h"
#include "broker/management/http_message.h"
#include "broker/management/managers.h"
#include "broker/moves/desk.h"
#include "broker/registry/in_force.h"
#include "broker/registry/registry_reader.h"
#include "broker/stored/definition_codec.h"
#include "broker/vhost/holding.h"
#include "broker/vhost/vhost_face.h"
#include "broker/wording.h"
#include "tarrymq/amqp/line_ends.h"
#include "tarrymq/broker/management/exchanges.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/session/publish_checks.h"
#include "tarrymq/storage/store.h"

namespace tarry {
namespace {

void copy_exchange_figures(const ExchangeFigures& figures, ExchangeInfo& info) {
  info.published_in = figures.in.load(std::memory_order_relaxed);
  info.published_out = figures.out.load(std::memory_order_relaxed);
  info.unroutable_returned = figures.returned.load(std::memory_order_relaxed);
  info.unroutable_dropped = figures.dropped.load(std::memory_order_relaxed);
}

ExchangeInfo exchange_info(const Vhost& vhost, const Exchange& exchange) {
  const ExchangeSpec& spec = exchange.spec();
  ExchangeInfo info{vhost.name,
                    spec.name,
                    std::string(exchange_type_name(spec.type)),
                    spec.durable,
                    spec.auto_delete,
                    spec.internal,
                    spec.arguments,
                    "",
                    {},
                    0,
                    0};
  copy_exchange_figures(*exchange.figures(), info);
  info.bindings = exchange.binding_count();
  if (const auto holding = vhost.by_id.find(exchange.holding_queue());
      holding != vhost.by_id.end()) {
    const QueueNumbers numbers = holding->second->figures().read();
    info.messages_delayed = numbers[Figure::delayed] + numbers[Figure::ready];
  }
  if (const Policy* policy = ruling_policy(vhost.policies, spec.name, PolicyTarget::exchange)) {
    info.policy = policy->info.name;
    info.effective_policy_definition = policy->info.definition;
  }
  return info;
}

ExchangeInfo default_exchange(const Vhost& vhost) {
  ExchangeInfo info{vhost.name, "", "direct", true, false, false, {}, "", {}};
  copy_exchange_figures(*vhost.default_exchange, info);
  return info;
}

constexpr size_t kBindingsPerIndexedSlice = 16, kIndexedPairsMax = 4;

/// Encodes a routing key for a path as RabbitMQ does. A space becomes "+", and "~" is encoded
/// because it separates the key from the hash of the arguments.
std::string encoded_routing_key(std::string_view key) {
  const bool dots = key == "." || key == "..";  // HTTP clients would remove them from a path
  const auto is_plain = [dots](unsigned char c) {
    return absl::ascii_isalnum(c) || c == '-' || c == '_' || (c == '.' && !dots);
  };
  std::string out(key.begin(), std::ranges::find_if_not(key, is_plain));
  for (const char c : key.substr(out.size())) {
    if (is_plain(c) || c == ' ')
      out.push_back(c == ' ' ? '+' : c);
    else
      out += fmt::format("%{:02X}", static_cast<unsigned char>(c));
  }
  return out;
}

/// Names a binding among those of its pair, as RabbitMQ does: the percent-encoded routing key, and
/// a hash of the arguments if there are any. With neither, the name is "~".
std::string properties_key_of(std::string_view routing_key, const FieldTable& arguments) {
  if (arguments.empty()) return routing_key.empty() ? "~" : encoded_routing_key(routing_key);
  std::string encoded = arguments.encode();
  unsigned char sum[EVP_MAX_MD_SIZE];
  unsigned size = 0;
  EVP_Digest(encoded.data(), encoded.size(), sum, &size, EVP_sha256(), nullptr);
  return encoded_routing_key(routing_key) + "~" +
         base64url_encode({reinterpret_cast<const char*>(sum), 15});
}

/// Finds a binding by the hash of its arguments. An exchange does not know these hashes, and all
/// bindings of a headers exchange may have the same routing key. The finder therefore indexes the
/// large pairs of exchange and destination that it was last asked about. Any thread may use it.
class BindingFinder {
 public:
  explicit BindingFinder(const Core& core) : core_(core) {}

  /// All of `ends` must have values.
  std::optional<BindingInfo> find(const std::string& vhost, const BindingEnds& ends);

 private:
  struct Pair {
    std::weak_ptr<ExchangeFigures> exchange;  // They tell it from others with the same name.
    Destination destination;
    uint64_t indexed_until = 0;
    /// For the hash of each properties_key, where the slice of the listing begins that has it.
    std::map<size_t, uint64_t> slices{};
  };

  Pair& pair_of(const Exchange& exchange, const Destination& destination);
  static const Exchange* index_new_bindings(RegistryReader& reader, const Vhost& vhost,
                                            const std::string& source, Pair& pair);

  const Core& core_;
  std::mutex mutex_;                // It is taken before the registry's lock.
  std::list<Pair> pairs_, unused_;  // The latest comes first. Unused ones are freed under no lock.
};

BindingFinder::Pair& BindingFinder::pair_of(const Exchange& exchange,
                                            const Destination& destination) {
  const auto known = std::ranges::find_if(pairs_, [&](const Pair& pair) {
    return pair.exchange.lock() == exchange.figures() && pair.destination == destination;
  });
  if (known != pairs_.end()) {
    // The index keeps bindings that were removed, so it starts anew when most of it is stale.
    const bool stale = known->slices.size() > 2 * exchange.binding_count();
    std::list<Pair>& to = stale ? unused_ : pairs_;
    to.splice(to.begin(), pairs_, known);
    if (!stale) return pairs_.front();
  }
  if (pairs_.size() == kIndexedPairsMax)
    unused_.splice(unused_.begin(), pairs_, std::prev(pairs_.end()));
  return pairs_.emplace_front(Pair{exchange.figures(), destination});
}

/// Returns the exchange, or null if it was deleted meanwhile.
const Exchange* BindingFinder::index_new_bindings(RegistryReader& reader, const Vhost& vhost,
                                                  const std::string& source, Pair& pair) {
  BindingCursor cursor{.next = pair.indexed_until};
  while (true) {
    const Exchange* exchange = vhost.find_exchange(source);
    if (exchange == nullptr || exchange->figures() != pair.exchange.lock()) return nullptr;
    if (cursor.done) {
      pair.indexed_until = std::max(pair.indexed_until, cursor.end);
      return exchange;
    }
    const uint64_t begin = cursor.next;
    for (const Binding& binding :
         exchange->bindings_to(pair.destination, cursor, kBindingsPerIndexedSlice)) {
      const std::string key = properties_key_of(binding.key, binding.arguments);
      pair.slices[std::hash<std::string>()(key)] = begin;
    }
    reader.count(kBindingsPerIndexedSlice);
  }
}

std::optional<BindingInfo> BindingFinder::find(const std::string& vhost_name,
                                               const BindingEnds& ends) {
  const std::string source = without_line_ends(ends.source.value());
  const std::string wanted =
      encoded_routing_key(ends.routing_key.value()) + "~" + ends.arguments_hash.value();
  const std::lock_guard lock(mutex_);
  unused_.clear();
  pairs_.remove_if([](const Pair& pair) { return pair.exchange.expired(); });
  RegistryReader reader(core_);
  const auto vhost = core_.registry.find_vhost(vhost_name);
  const Exchange* exchange = vhost ? vhost->find_exchange(source) : nullptr;
  if (exchange == nullptr) return std::nullopt;
  const std::string name = ends.destination_is_queue ? meant_queue(*vhost, ends.destination.value())
                                                     : without_line_ends(ends.destination.value());
  const auto to = vhost->find_destination(name, ends.destination_is_queue);
  if (!to) return std::nullopt;
  BindingCursor cursor;
  std::vector<Binding> slice = exchange->bindings_to(*to, cursor, kBindingsPerIndexedSlice);
  if (!cursor.done) {
    Pair& pair = pair_of(*exchange, *to);
    exchange = index_new_bindings(reader, *vhost, source, pair);
    const uint64_t* begin = find_in(pair.slices, std::hash<std::string>()(wanted));
    if (exchange == nullptr || begin == nullptr) return std::nullopt;
    cursor = {.next = *begin};
    slice = exchange->bindings_to(*to, cursor, kBindingsPerIndexedSlice);
  }
  for (Binding& binding : slice) {
    if (properties_key_of(binding.key, binding.arguments) != wanted) continue;
    return BindingInfo{vhost_name,     source,
                       name,           std::move(binding.key),
                       to->is_queue(), std::move(binding.arguments),
                       wanted};
  }
  return std::nullopt;
}

/// Lists the bindings of one vhost. It leaves their properties_key empty, because the hash in it
/// is better computed without the lock.
class BindingLister {
 public:
  BindingLister(RegistryReader& reader, const Vhost& vhost, std::vector<BindingInfo>& out)
      : reader_(reader), vhost_(vhost), out_(out) {}

  void list(BindingEnds ends) {
    if (ends.source) ends.source = without_line_ends(*ends.source);
    if (!ends.destination) return list_from(ends.source, ends.with_implicit);
    if (ends.destination_is_queue)
      list_to_queue(meant_queue(vhost_, *ends.destination), ends);
    else
      list_to_exchange(without_line_ends(*ends.destination), ends);
  }

 private:
  void list_from(const std::optional<std::string>& source, bool with_implicit) {
    if (with_implicit && (!source || source->empty())) {
      reader_.each_queue_by_name(vhost_, "",
                                 [&](const QueueEntry& queue) { add_default(queue.identity()); });
    }
    if (source) return add_all(*source, std::nullopt);
    reader_.each(vhost_.exchanges_by_name, [&](const auto& named) {
      if (!named.second->empty()) add_all(std::string(named.first), std::nullopt);
    });
  }

  void list_to_queue(const std::string& name, const BindingEnds& ends) {
    // The entry must not be held across slices, because the queue's state ends with it.
    const auto find = [&]() -> const QueueEntry* { return vhost_.find_queue(name).get(); };
    const QueueEntry* queue = find();
    if (queue == nullptr) return;
    if (ends.source.value_or("").empty() && ends.routing_key.value_or(name) == name)
      add_default(queue->identity());
    list_to(Destination::to_queue(queue->handle->id, name), ends, [&] {
      const QueueEntry* now = find();
      return now != nullptr ? &now->sources.view() : nullptr;
    });
  }

  void list_to_exchange(const std::string& name, const BindingEnds& ends) {
    if (vhost_.find_exchange(name) == nullptr) return;
    list_to(Destination::to_exchange(name), ends,
            [&] { return find_in(vhost_.exchange_sources, name); });
  }

  template <class FindSources>
  void list_to(const Destination& destination, const BindingEnds& ends, FindSources find_sources) {
    if (ends.source) return list_pair(*ends.source, destination, ends);
    reader_.each_found(find_sources, [&](const std::string& source) {
      list_pair(std::string(source), destination, ends);
    });
  }

  void list_pair(const std::string& source, const Destination& destination,
                 const BindingEnds& ends) {
    if (!ends.routing_key) return add_all(source, destination);
    const std::string& key = *ends.routing_key;
    const Exchange* exchange = vhost_.find_exchange(source);
    if (exchange == nullptr || !exchange->has_bindings_to(destination, key)) return;
    if (ends.arguments_hash == "") {
      if (exchange->has_binding(destination, key, {})) add(source, {destination, key, {}});
    } else if (exchange->depends_on_headers()) {
      // Here many bindings usually share a key, so they have to be read in slices.
      reader_.each_binding(vhost_, source, destination, [&](const Binding& binding) {
        if (binding.key == key) add(source, binding);
      });
    } else {
      for (const Binding& binding : exchange->bindings_to(destination, key)) add(source, binding);
    }
  }

  void add_all(const std::string& source, const std::optional<Destination>& destination) {
    reader_.each_binding(vhost_, source, destination,
                         [&](const Binding& binding) { add(source, binding); });
  }

  void add(const std::string& source, const Binding& binding) {
    out_.push_back({vhost_.name, source, binding.destination.name, binding.key,
                    binding.destination.is_queue(), binding.arguments, ""});
  }

  void add_default(const QueueIdentity& queue) {
    // Nobody reaches a holding queue by its name.
    if (queue.type != QueueType::holding)
      out_.push_back({vhost_.name, "", queue.name, queue.name, true, {}, ""});
  }

  RegistryReader& reader_;
  const Vhost& vhost_;
  std::vector<BindingInfo>& out_;
};

/// The arguments that `spec` has once it is bound. If an equivalent binding exists, it keeps its
/// arguments, which may have another order or other integer types.
FieldTable arguments_when_bound(const Registry& registry, const std::string& vhost_name,
                                const BindingSpec& spec) {
  if (spec.arguments.empty()) return {};
  const std::shared_lock lock(registry.mutex);
  const auto vhost = registry.find_vhost(vhost_name);
  const Exchange* source = vhost ? vhost->find_exchange(spec.source) : nullptr;
  const auto to = source != nullptr
                      ? vhost->find_destination(spec.destination, spec.destination_is_queue)
                      : std::nullopt;
  if (!to) return spec.arguments;
  return source->bound_arguments(*to, spec.routing_key, spec.arguments).value_or(spec.arguments);
}

/// Returns true if the ends of `spec` have a binding with its routing key and any arguments.
bool has_binding_with_key(const Registry& registry, const std::string& vhost_name,
                          const BindingSpec& spec) {
  const std::shared_lock lock(registry.mutex);
  const auto vhost = registry.find_vhost(vhost_name);
  const auto to =
      vhost ? vhost->find_destination(spec.destination, spec.destination_is_queue) : std::nullopt;
  if (!to) return false;
  if (spec.source.empty())
    return to->is_queue() && spec.routing_key == to->name && !is_holding_name(to->name);
  const Exchange* source = vhost->find_exchange(spec.source);
  return source != nullptr && source->has_bindings_to(*to, spec.routing_key);
}

void cancel_over_http(ShardDesk& desk, VhostFace& face, const Actor& actor, std::string_view queue,
                      const PropertiesView& view, const Answer<bool>& done) {
  if (!is_job_cancel(view)) {
    return done(
        bad_request("cannot publish to exchange 'amq.retry' over HTTP: it settles a delivery on "
                    "the publishing AMQP channel, unless it has the header x-retry-cancel"));
  }
  auto job = check_job_cancel(view, queue, actor, face);
  if (!job) return done(job.error());
  desk.cancel_job(*job->queue, std::move(job->id), [done](bool found) { done(success(found)); });
}

class ExchangeManager final : public ExchangeOperations {
 public:
  explicit ExchangeManager(Core& core) : core_(core) {}

  std::vector<ExchangeInfo> list(const Scope& scope) override {
    return gather<ExchangeInfo>(core_, [&](RegistryReader& reader, std::vector<ExchangeInfo>& out) {
      reader.each_vhost(scope, [&](const Vhost& vhost) {
        out.push_back(default_exchange(vhost));
        reader.each(vhost.exchanges_by_name,
                    [&](const auto& named) { out.push_back(exchange_info(vhost, *named.second)); });
      });
    });
  }

  std::optional<ExchangeInfo> find(std::string_view vhost, std::string_view name) override {
    std::shared_lock lock(core_.registry.mutex);
    auto found = core_.registry.find_vhost(vhost);
    if (!found) return std::nullopt;
    const std::string meant = without_line_ends(name);
    if (meant.empty()) return default_exchange(*found);
    Exchange* one = found->find_exchange(meant);
    if (!one) return std::nullopt;
    return exchange_info(*found, *one);
  }

  void declare(const Login& login, std::string vhost, ExchangeDeclare declare,
               Answer<bool> answer) override {
    const bool is_new = !find(vhost, declare.name);
    in_vhost(core_, login, vhost, answer_with<void>(std::move(answer), is_new),
             &VhostFace::declare_exchange, declare);
  }

  void remove(const Login& login, std::string vhost, std::string name, bool if_unused,
              Answer<void> answer) override {
    name = without_line_ends(name);
    if (!find(vhost, name))
      return answer_already_deleted(core_, definition::exchange_key(vhost, name), answer,
                                    no_exchange(name, vhost));
    in_vhost(core_, login, vhost, std::move(answer), &VhostFace::delete_exchange, name, if_unused);
  }

  Result<void, PeerError> may_remove(const Login& login, const std::string& vhost,
                                     const std::string& name) override {
    const std::shared_lock lock(core_.registry.mutex);
    const auto found = core_.registry.find_vhost(vhost);
    if (!found) return no_vhost(vhost);
    return VhostFace(core_, found).check_exchange_removal({&login, {}, {}}, name);
  }

  Result<void, PeerError> may_bind(const Login& login, const std::string& vhost,
                                   const BindingSpec& binding) override {
    const std::shared_lock lock(core_.registry.mutex);
    const auto found = core_.registry.find_vhost(vhost);
    if (!found) return no_vhost(vhost);
    return VhostFace(core_, found).check_binding({&login, {}, {}}, binding);
  }

  std::vector<BindingInfo> bindings(const Scope& scope, const BindingEnds& ends) override {
    const std::string hash = ends.arguments_hash.value_or("");
    if (!hash.empty() && !scope.vhost.empty() && ends.source && ends.destination &&
        ends.routing_key) {
      auto found = binding_finder_.find(scope.vhost, ends);
      return found ? std::vector{std::move(*found)} : std::vector<BindingInfo>();
    }
    auto all = gather<BindingInfo>(core_, [&](RegistryReader& reader, auto& out) {
      reader.each_vhost(scope,
                        [&](const Vhost& vhost) { BindingLister(reader, vhost, out).list(ends); });
    });
    for (BindingInfo& binding : all)
      binding.properties_key = properties_key_of(binding.routing_key, binding.arguments);
    if (!hash.empty()) {
      std::erase_if(
          all, [&](const BindingInfo& one) { return !one.properties_key.ends_with("~" + hash); });
    }
    return all;
  }

  void bind(const Login& login, std::string vhost, BindingSpec binding,
            Answer<std::string> answer) override {
    resolve_ends(core_.registry, vhost, binding);
    if (binding.destination_is_queue && is_internal_queue_name(binding.destination)) {
      return answer(bad_request(internal_queue(binding.destination, vhost).text));
    }
    std::string key = properties_key_of(binding.routing_key,
                                        arguments_when_bound(core_.registry, vhost, binding));
    in_vhost(core_, login, vhost, answer_with<void>(std::move(answer), key), &VhostFace::bind,
             binding);
  }

  void unbind(const Login& login, std::string vhost, BindingSpec binding,
              Answer<void> answer) override {
    resolve_ends(core_.registry, vhost, binding);
    if (!has_binding_with_key(core_.registry, vhost, binding)) {
      return answer(PeerError::not_found("no binding from '" + binding.source + "' to '" +
                                         binding.destination + "' with routing key '" +
                                         binding.routing_key + "' in vhost '" + vhost + "'"));
    }
    in_vhost(core_, login, vhost, std::move(answer), &VhostFace::unbind, binding);
  }

  void publish(const Login& login, PublishMessage message, Answer<bool> answer) override {
    message.exchange = without_line_ends(message.exchange);
    if (message.exchange.empty() && is_internal_queue_name(message.routing_key))
      return answer(success(false));
    auto sent = std::make_shared<PublishMessage>(std::move(message));
    const auto route_and_publish = [this, sent](VhostFace& face, const Actor& actor,
                                                Answer<bool> done) {
      const HttpMessage given{sent->exchange, sent->routing_key, sent->header, sent->body};
      if (sent->exchange == kRetryExchange) {
        const auto checked = check_http_message(core_.options, face, *actor.login, given);
        if (!checked) return done(checked.error());
        return cancel_over_http(*core_.desks[0], face, actor, sent->routing_key, checked->view,
                                done);
      }
      auto way = route_http_message(core_.options, face, *actor.login, given);
      if (!way) return done(way.error());
      const bool passes_alarm = sent->accepts_targets && !core_.store.refuses_appends();
      if (auto alarm = publish_alarm(core_); alarm && !passes_alarm) return done(std::move(*alarm));
      if (sent->accepts_targets) {
        std::vector<std::string> names;
        names.reserve(way->targets.size());
        for (const auto& target : way->targets) names.push_back(target->identity.name);
        if (!sent->accepts_targets(names)) return done(success(false));
      }
      send_http_message(core_, std::move(*way), [done](PublishOutcome outcome) {
        done(success(outcome == PublishOutcome::stored));
      });
    };
    in_vhost(core_, login, sent->vhost, std::move(answer), route_and_publish);
  }

 private:
  Core& core_;
  BindingFinder binding_finder_{core_};
};

}  // namespace

std::shared_ptr<ExchangeOperations> make_exchange_manager(Core& core) {
  return std::make_shared<ExchangeManager>(core);
}

}  // namespace tarry
