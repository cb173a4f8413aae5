#include "cluster/registration.h"

namespace tarry::cluster {

void Registration::step(const NodeRecord& record) {
  if (!session_.reachable() || session_.lease() == 0) {
    held_since_ms_ = context_.now_ms();  // The holder's lease may not run out meanwhile.
    return;
  }
  const std::string& name = context_.options.node;
  const ClusterView::Registered* entry = session_.view().find(name);
  if (entry != nullptr && entry->instance == context_.instance) {
    if (!std::exchange(claimed_, true)) context_.wake();
    // Each write makes etcd's database grow, and only a recovery needs the time of the data.
    NodeRecord wanted = record;
    if (record.role != NodeRole::waiting && session_.view().leader)
      wanted.data_time_ms = entry->data_time_ms;
    if (entry->lease == session_.lease() && wanted == *entry) return;
  } else if (entry != nullptr && !has_ended(*entry)) {
    return;
  }
  if (!pace_.may_send(context_.now_ms())) return;
  const std::string key = kNodeKeyPrefix + name;
  Coordinator::Transaction transaction;
  transaction.expected[key] = entry != nullptr ? entry->revision : 0;
  transaction.puts.push_back({key, encode(record), session_.lease()});
  session_.transact(std::move(transaction), pace_);
}

bool Registration::has_ended(const ClusterView::Registered& holder) {
  if (holder.instance.empty()) return true;  // No node has written this key.
  if (std::exchange(claimed_, false) || holder.instance != holder_) {
    if (probe_) probe_->close();
    probe_.reset();
    holder_ = holder.instance;
    holder_ended_ = false;
    held_since_ms_ = context_.now_ms();
  }
  if (holder_ended_) return true;

  // A lease that outlives its time by far is being renewed.
  bool alive = context_.since_ms(held_since_ms_) > context_.options.lease_seconds * 3000 + 5000;
  if (probe_) {
    if (const auto answer = probe_->take()) {
      alive = answer->message.instance == holder_;
      holder_ended_ = !alive;
    } else if (const auto end = probe_->end()) {
      holder_ended_ = end->cause == LinkEnd::Cause::refused;
      probe_.reset();
    } else if (probe_->silent_ms() > context_.options.follower_timeout_ms) {
      probe_->close();
    }
  } else if (context_.since_ms(probed_ms_) >= kProbeIntervalMs) {
    probed_ms_ = context_.now_ms();
    probe_ = probe(context_, holder.address);
  }
  if (alive) {
    context_.fail(fmt::format(
        "another node named {} is already running in the cluster {}, at {}; give each node its own "
        "cluster_node and its own data directory, and never copy a member's directory; a node of "
        "another cluster needs another cluster_name",
        context_.options.node, context_.options.cluster, holder.address));
  }
  return holder_ended_;
}

std::string Registration::waiting_for() const {
  if (const std::string error = session_.error(); !error.empty())
    return "This node waits for etcd: " + error + ".";
  const ClusterView::Registered* entry = session_.view().find(context_.options.node);
  if (entry == nullptr || entry->instance == context_.instance)
    return "This node is registering in etcd.";
  return fmt::format("This node waits for the lease of another process named {}, at {}, to end.",
                     context_.options.node, entry->address);
}

}  // namespace tarry::cluster
