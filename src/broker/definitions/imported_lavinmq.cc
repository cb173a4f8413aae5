#include "broker/definitions/imported_lavinmq.h"

#include <set>

#include "tarrymq/runtime/text.h"

namespace tarry {
namespace {

constexpr size_t kNamedInLineMax = 20;
constexpr std::string_view kStoresAll = "LavinMQ stores every message of a durable queue";

bool is_unused_vhost(const Core& core, const std::string& name) {
  const std::shared_lock lock(core.registry.mutex);
  const auto vhost = core.registry.find_vhost(name);
  return !vhost || (vhost->about.default_queue_type.empty() && vhost->queues.empty());
}

std::string first_in_words(const std::vector<std::string>& first, size_t count) {
  std::string text;
  for (const std::string& one : first) add_listed(text, one);
  if (count == first.size()) return text;
  return text + " and " + std::to_string(count - first.size()) + " more";
}

}  // namespace

void keep_storage_of_lavinmq(const Core& core, Definitions& all) {
  std::set<std::string> decided;
  for (const auto& vhost : all.vhosts) {
    if (vhost.value.default_queue_type) decided.insert(vhost.vhost);
  }
  std::vector<std::string> names;
  size_t count = 0;
  for (auto& vhost : all.vhosts) {
    if (vhost.value.origin != FileOrigin::lavinmq || !decided.insert(vhost.vhost).second ||
        !is_unused_vhost(core, vhost.vhost))
      continue;
    vhost.value.default_queue_type = "quorum";
    if (count++ < kNamedInLineMax) names.push_back("'" + vhost.vhost + "'");
  }
  if (count == 0) return;
  all.notes.push_back(std::string(kStoresAll) + ", and so does the type quorum, which becomes " +
                      "the default queue type of " + (count == 1 ? "vhost " : "vhosts ") +
                      first_in_words(names, count));
}

void LavinmqRemains::Affected::add(const Queue& queue) {
  if (count++ < kNamedInLineMax)
    first_names.push_back("'" + queue.name + "' in vhost '" + queue.vhost + "'");
}

std::string LavinmqRemains::Affected::in_words(const char* later) const {
  if (count == 0) return later;
  return (count == 1 ? "queue " : "queues ") + first_in_words(first_names, count) +
         (later_ones ? std::string(", and in ") + later : "");
}

void LavinmqRemains::look_at(const Core& core, const Queue& queue) {
  const std::shared_lock lock(core.registry.mutex);
  const auto vhost = core.registry.find_vhost(queue.vhost);
  const auto entry = vhost ? vhost->find_queue(queue.name) : nullptr;
  if (!entry || entry->identity().type == QueueType::stream) return;
  const QueueIdentity& identity = entry->identity();
  const Resolved resolved = core.registry.resolve(identity, *entry);
  const QueueSettings& settings = resolved.settings;
  if (identity.durable) {
    if (!settings.stores_every_message && !stores_every_message(identity.type))
      transient_.add(queue);
    if (vhost->about.default_queue_type != "quorum") transient_.later_ones = true;
  }
  if (!queue.retries_without_limit || !entry->declared->retry_enabled ||
      entry->arguments.find("x-delivery-limit"))
    return;
  limited_.later_ones = true;
  if (const QueueSetting* limit = resolved.find("limit");
      limit && limit->source == QueueSetting::Source::default_)
    limited_.add(queue);
}

std::vector<std::string> LavinmqRemains::lines() const {
  std::vector<std::string> lines;
  if (transient_.count > 0 || transient_.later_ones) {
    lines.push_back(std::string(kStoresAll) +
                    ", but here a restart loses those without delivery_mode 2 in " +
                    transient_.in_words("classic queues without retries that are declared later") +
                    "; publish with that mode, or give the queues retries with tarrymqctl protect");
  }
  if (limited_.later_ones) {
    lines.push_back("LavinMQ has no default delivery limit, but here a message is given up after " +
                    std::to_string(kDefaultDeliveryLimit) + " retries in " +
                    limited_.in_words("queues that are declared later with retries and no limit") +
                    "; set another limit with x-delivery-limit, a policy or tarrymqctl retry_set");
  }
  return lines;
}

}  // namespace tarry
