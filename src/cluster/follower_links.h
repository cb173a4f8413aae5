#pragma once

#include <list>
#include <map>
#include <memory>
#include <mutex>
#include <set>
#include <string>

#include "cluster/peer_link.h"
#include "cluster/reach.h"

namespace tarry::cluster {

/// A link that another node has dialed. On a leader, its thread hands frames to the change feed.
class FeedLink final : public PeerLink {
 public:
  using PeerLink::PeerLink;
  /// Sends `welcome` and opens the feed, which lives until end() reports the end of the link.
  void serve(ChangeSource& source, const std::string& member, const ControlMessage& welcome);

 private:
  std::string on_changes(ByteSpan frame) override;
  void on_end() override;

  std::mutex feed_mutex_;  // guards what follows
  std::unique_ptr<ChangeFeed> feed_;
  bool over_ = false;
};

/// The leader's links to its followers, with their pings and timeouts.
class FollowerLinks {
 public:
  struct Peer {
    std::shared_ptr<FeedLink> link;
    std::string node, token, instance, id;
    AddressCheck address;
    bool served = false, leaving = false, released = false;
    bool has_recorded_data = false;  // of this epoch
    bool lacks_etcd = false;
    std::optional<int64_t> clock_ahead_ms = {};  // as in ClusterMember
    int64_t pinged_ms = kLongAgo;
  };
  /// What outlasts the links of one member.
  struct History {
    int64_t answered_ms = kLongAgo;  // when the last ping that it has answered was sent
    int64_t heard_ms = kLongAgo;     // on a link that was served
    uint64_t links = 0;              // that were served
  };

  /// `lacked` is the stamp for `welcome`.
  FollowerLinks(NodeContext& context, uint64_t epoch, const Stamp& lacked)
      : context_(context), epoch_(epoch), lacked_(lacked) {}

  void add(std::shared_ptr<FeedLink> link, const ControlMessage& hello);
  /// Without `started`, followers only get pings.
  void step(const std::optional<NodeHost::Started>& started);
  /// Tells the followers that this node no longer leads, and closes all links.
  void hang_up(const std::string& successor);
  /// Lets a follower that is leaving go.
  void release(const std::string& id);

  const std::list<Peer>& peers() const { return peers_; }
  /// Returns the open link on which a member is served, or null.
  const Peer* served(const std::string& id) const;
  const Peer* served_node(const std::string& node) const;
  History history(const std::string& id) const;

 private:
  void read(Peer& peer);
  void take_pong(Peer& peer, const PeerLink::Arrival& pong);
  bool is_first_of_its_node(const Peer& peer) const;

  NodeContext& context_;
  const uint64_t epoch_;
  const Stamp lacked_;
  std::list<Peer> peers_;  // the oldest first
  std::map<std::string, History> histories_;
};

}  // namespace tarry::cluster
