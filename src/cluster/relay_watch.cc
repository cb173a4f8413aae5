#include "cluster/relay_watch.h"

namespace tarry::cluster {

void RelayWatch::step(const FollowerLinks& links, const ClusterView& view) {
  for (const auto& [node, entry] : view.nodes) {
    if (node != context_.options.node) watch(node).address = entry.address;
  }
  std::set<std::string> linked;
  for (const FollowerLinks::Peer& peer : links.peers()) {
    if (peer.link->closing()) continue;
    linked.insert(peer.node);
    note_life(watch(peer.node), context_.now_ms() - peer.link->silent_ms());
  }
  for (auto& [node, watched] : nodes_) {
    if (linked.contains(node)) continue;
    ask(node, watched);
    // The node gets the time to answer once, even if it is this process that was held up.
    if (watched.given_up || !watched.unanswered_since_ms ||
        context_.since_ms(*watched.unanswered_since_ms) <= context_.ping_interval_ms() ||
        context_.since_ms(watched.heard_ms) <= context_.options.follower_timeout_ms)
      continue;
    watched.given_up = true;
    context_.log->info("{} does not answer, so any clients that it has passed on are closed", node);
    context_.ports.host.close_clients_of(node);
  }
  for (auto it = nodes_.begin(); it != nodes_.end();) {
    const bool gone = it->second.given_up && view.find(it->first) == nullptr;
    if (gone) end_question(it->second);
    it = gone ? nodes_.erase(it) : std::next(it);
  }
}

void RelayWatch::stop() {
  for (auto& [node, watched] : nodes_) end_question(watched);
}

RelayWatch::Watched& RelayWatch::watch(const std::string& node) {
  return nodes_.try_emplace(node, Watched{"", context_.now_ms()}).first->second;
}

void RelayWatch::ask(const std::string& node, Watched& watched) {
  const int64_t waited_ms = context_.since_ms(watched.asked_ms);
  if (watched.question) {
    const auto answer = watched.question->take();
    if (answer && answer->message.node == node) return note_life(watched, context_.now_ms());
    if (watched.question->end() || waited_ms > context_.options.follower_timeout_ms)
      end_question(watched);
  } else if (waited_ms >= (watched.given_up ? kProbeIntervalMs : context_.ping_interval_ms())) {
    watched.asked_ms = context_.now_ms();
    if (!watched.unanswered_since_ms) watched.unanswered_since_ms = watched.asked_ms;
    if (!watched.address.empty()) watched.question = probe(context_, watched.address);
  }
}

void RelayWatch::end_question(Watched& watched) {
  if (const auto link = std::exchange(watched.question, nullptr)) link->close();
}

void RelayWatch::note_life(Watched& watched, int64_t heard_ms) {
  end_question(watched);
  watched.heard_ms = heard_ms;
  watched.unanswered_since_ms.reset();
  watched.given_up = false;
}

}  // namespace tarry::cluster
