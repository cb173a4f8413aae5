#include "cluster/follower_links.h"

#include <algorithm>

namespace tarry::cluster {

void FeedLink::serve(ChangeSource& source, const std::string& member,
                     const ControlMessage& welcome) {
  std::lock_guard lock(feed_mutex_);
  const auto open = link();
  if (over_ || !open) return;
  send(welcome);
  feed_ = source.open_feed(member, open);
}

std::string FeedLink::on_changes(ByteSpan frame) {
  std::lock_guard lock(feed_mutex_);
  return feed_ ? feed_->receive(frame) : PeerLink::on_changes(frame);
}

void FeedLink::on_end() {
  std::unique_ptr<ChangeFeed> feed;  // It is destroyed without the lock, because that may block.
  std::lock_guard lock(feed_mutex_);
  over_ = true;
  feed = std::move(feed_);
}

void FollowerLinks::add(std::shared_ptr<FeedLink> link, const ControlMessage& hello) {
  for (Peer& peer : peers_) {
    if (peer.instance == hello.instance) peer.link->close("it has connected again");
  }
  peers_.push_back({std::move(link), hello.node, hello.token, hello.instance,
                    member_id(hello.node, hello.token), AddressCheck(context_, hello)});
  peers_.back().has_recorded_data = hello.data_epoch == epoch_;
}

/// A node has one feed at a time. A second process with the same name waits until the first one's
/// link has ended, so that their acknowledgements are never mixed.
bool FollowerLinks::is_first_of_its_node(const Peer& peer) const {
  const auto same = [&](const Peer& other) { return other.node == peer.node; };
  return &*std::find_if(peers_.begin(), peers_.end(), same) == &peer;
}

void FollowerLinks::step(const std::optional<NodeHost::Started>& started) {
  for (Peer& peer : peers_) read(peer);
  peers_.remove_if([&](Peer& peer) {
    const auto end = peer.link->end();
    if (end || peer.leaving) peer.address.stop();
    if (end && peer.served && !peer.leaving && !end->text.empty())
      context_.log->info("the link to {} has ended: {}", peer.node, end->text);
    return end.has_value();
  });
  const int64_t time_ns = started ? context_.now_ns() + started->time_ahead_ns : 0;
  for (Peer& peer : peers_) {
    if (peer.link->closing()) continue;
    if (started && !peer.served && is_first_of_its_node(peer)) {
      ControlMessage welcome = introduction(context_, ControlMessage::Type::welcome);
      welcome.epoch = epoch_;
      welcome.time_ns = time_ns;
      welcome.stamp = lacked_;
      peer.served = true;
      ++histories_[peer.id].links;
      peer.link->serve(*started->source, peer.id, welcome);
      context_.log->info("{} has connected as a follower", peer.node);
    }
    if (peer.served) peer.address.step();
    const int64_t silent_ms = peer.link->silent_ms();
    if (peer.served) histories_[peer.id].heard_ms = context_.now_ms() - silent_ms;
    if (silent_ms > context_.options.follower_timeout_ms) {
      peer.link->close(fmt::format("no answer for {} ms", silent_ms));
    } else if (context_.since_ms(peer.pinged_ms) >= context_.ping_interval_ms()) {
      peer.pinged_ms = context_.now_ms();
      peer.link->send({.type = ControlMessage::Type::ping,
                       .text = peer.address.problem(),
                       .stamp_ms = peer.pinged_ms,
                       .time_ns = time_ns});
    }
  }
}

void FollowerLinks::read(Peer& peer) {
  while (const auto arrival = peer.link->take()) {
    const ControlMessage& message = arrival->message;
    if (message.type == ControlMessage::Type::leaving) peer.leaving = true;
    if (message.type == ControlMessage::Type::pong) take_pong(peer, *arrival);
  }
}

void FollowerLinks::take_pong(Peer& peer, const PeerLink::Arrival& pong) {
  const ControlMessage& message = pong.message;
  peer.has_recorded_data = message.data_epoch == epoch_;
  peer.lacks_etcd = message.lacks_etcd;
  const int64_t asked_ms = std::min(message.stamp_ms, peer.pinged_ms);
  if (message.stamp_ms == 0 || asked_ms <= histories_[peer.id].answered_ms) return;
  histories_[peer.id].answered_ms = asked_ms;
  if (message.system_ms <= 0) return;
  // The follower has read its clock between the ping and this answer. Of the differences that this
  // allows, the smallest is taken, so that a slow link never looks like a wrong clock.
  const int64_t ahead_ms = message.system_ms - context_.system_ms();
  const int64_t most_ms = ahead_ms + context_.since_ms(asked_ms);
  const int64_t least_ms = ahead_ms + context_.since_ms(pong.at_ns / 1'000'000);
  peer.clock_ahead_ms = std::max(least_ms, std::min<int64_t>(0, most_ms));
}

void FollowerLinks::hang_up(const std::string& successor) {
  for (Peer& peer : peers_) {
    peer.leaving = true;
    peer.link->send({.type = ControlMessage::Type::goodbye, .text = successor});
    peer.link->close();
  }
}

void FollowerLinks::release(const std::string& id) {
  for (Peer& peer : peers_) {
    if (peer.id == id && peer.leaving && !std::exchange(peer.released, true))
      peer.link->send({.type = ControlMessage::Type::released});
  }
}

const FollowerLinks::Peer* FollowerLinks::served(const std::string& id) const {
  for (const Peer& peer : peers_) {
    if (peer.id == id && peer.served && !peer.link->closing()) return &peer;
  }
  return nullptr;
}

const FollowerLinks::Peer* FollowerLinks::served_node(const std::string& node) const {
  for (const Peer& peer : peers_) {
    if (peer.node == node && peer.served && !peer.link->closing()) return &peer;
  }
  return nullptr;
}

FollowerLinks::History FollowerLinks::history(const std::string& id) const {
  const auto found = histories_.find(id);
  return found == histories_.end() ? History{} : found->second;
}

}  // namespace tarry::cluster
