#pragma once

#include <deque>
#include <map>
#include <set>

#include "links/forward.h"
#include "links/source.h"

namespace tarry::links {

/// Publishes a link's messages to a broker, and holds each until that has accepted it.
class BrokerTarget final : public Target, private Peer {
 public:
  BrokerTarget(Run& run, Source& source);

  bool ready() const override { return ready_ && !run_.probe; }
  void take(MessagePtr message) override;
  void tick(int64_t now_ms) override;
  bool busy() const override;
  MessagePtr stuck_message() const override;
  bool close() override { return Peer::close(); }

 private:
  void on_open() override;
  void on_channel_error(uint16_t code, const std::string& text) override;
  std::optional<uint64_t> admit(uint64_t message_bytes) override;
  void on_return(const Message& returned) override;
  void on_confirm(uint64_t number, bool multiple, bool accepted) override;
  void before_write() override;

  void prepare_channel();
  bool is_untried(const Message& message) const;
  void on_publish_error(uint16_t code, const std::string& text);
  /// Returns true if `message` was the probe, which is none of the source's.
  bool end_probe(const Message& message);
  void succeed(const Message& message);
  /// With `stops_all`, no other message is published either until the next attempt.
  void hold(MessagePtr message, bool stops_all, const std::string& why);
  void publish_first(std::map<uint64_t, MessagePtr> messages);

  Source& source_;
  Forwarder forwarder_;
  const bool confirms_;
  bool probing_ = true, ready_ = false;

  std::deque<MessagePtr> unsent_, in_flight_;
  std::map<uint64_t, MessagePtr> held_;       // for the next attempt, by delivery tag
  uint64_t published_ = 0;
  size_t largest_accepted_ = 4096;  // Hardly any broker has a lower limit.
  std::set<std::string> accepted_exchanges_;
  size_t in_flight_max_ = SIZE_MAX;
  bool stopped_ = false, stuck_ = true;
  bool lost_track_ = false;  // No confirm can be trusted any more.
  int64_t pause_ms_ = 0, next_attempt_ms_ = 0;
};

}  // namespace tarry::links
