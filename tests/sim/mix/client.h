#pragma once

#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <set>
#include <string>

#include "sim/mix/ledger.h"
#include "sim/sim_link.h"
#include "support/faulty_file_system.h"
#include "tarrymq/amqp/methods.h"

namespace tarry::sim::mix {

/// What the clients and the operator share.
struct Scene {
  Plan& plan;
  Ledger& ledger;
  Random& random;
  Report& report;
  const FaultyFileSystem& files;
  bool disk_trouble = false;         // since the last rest
  std::deque<uint64_t> to_repeat{};  // messages whose publisher has had no confirm

  /// The broker finishes the turn in which the disk has crashed.
  bool disk_fails() const { return disk_trouble || files.crashed(); }
};

/// A connection with one channel. It reads after every turn, so the ledger learns of deliveries in
/// the order in which the broker makes them.
class Client final : public SimPeer {
 public:
  enum class Kind : uint8_t { publisher, reader, worker, poller, unreliable_worker };
  Client(Scene& scene, uint64_t serial, Kind kind, size_t queue)
      : scene_(scene), random_(scene.random), serial_(serial), kind_(kind), queue_(queue) {}

  SimLink::Ends ends();
  void open(std::shared_ptr<SimLink> link);
  SimLink& link() override { return *link_; }
  uint64_t serial() const override { return serial_; }
  void act() override;
  void read() override;
  /// Settles all that it holds, and fails only during an outage. Returns false if it holds nothing.
  bool work();
  /// Asks for a message, if it is a poller.
  void poll();
  bool hangs_on(size_t queue) const { return hangs_ && queue == queue_; }
  bool awaits_answer() const { return !link_->ended() && (polling_ || !unconfirmed_.empty()); }
  /// Its connection has ended, so another publisher repeats what is unconfirmed.
  void hand_over();

 private:
  struct Unconfirmed {
    uint64_t number = 0;  // of the message or the cancel
    bool cancels = false;
    std::optional<bool> returned{};  // It is set for a mandatory cancel.
  };

  template <class M>
  void say(const M& method, uint16_t channel = 1);
  void send(const method::BasicPublish& method, const std::string& header, const std::string& body);
  void subscribe();
  void publish_some();
  JobIdValues draw_ids();
  void publish(std::optional<size_t> queue, uint64_t key, const JobIdValues& ids);
  void cancel(size_t queue);
  bool may_be_closed() const;
  void settle(size_t index, Reply reply);
  bool is_failing(const Delivery& delivery) const;
  void on_method(const Method& method);
  void on_confirm(uint64_t tag, bool multiple, Answer answer);
  void on_return(const PropertiesView& view);
  void on_header(ByteSpan payload);
  void on_message();
  void trace(const std::string& text) const;

  Scene& scene_;
  Random& random_;
  const uint64_t serial_;
  const Kind kind_;
  const size_t queue_;
  std::shared_ptr<SimLink> link_;
  bool hangs_ = false, polling_ = false, closing_ = false, transacts_ = false, returning_ = false;
  std::deque<std::pair<uint64_t, std::function<void()>>> when_taken_;  // by the bytes written
  uint64_t publishes_ = 0, next_offset_ = 0;
  std::map<uint64_t, Unconfirmed> unconfirmed_;
  std::deque<Delivery> held_;
  std::string input_, body_;
  /// When the broker sent the bytes up to an offset. They may wait behind a body in a file.
  std::deque<std::pair<uint64_t, Moment>> sent_at_;
  uint64_t parsed_ = 0, body_size_ = 0;
  Delivery incoming_;
};

}  // namespace tarry::sim::mix
