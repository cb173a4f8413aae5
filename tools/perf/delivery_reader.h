#pragma once

#include <poll.h>

#include <algorithm>
#include <cstring>
#include <deque>
#include <vector>

#include "perf/link.h"
#include "perf/process_stats.h"
#include "perf/wire.h"

namespace tarry::perf {

/// One delivery that came whole: its tag, and from the start of its body the message number and the
/// second 8 bytes.
struct Delivery {
  uint64_t tag = 0, number = 0, stamp = 0;
  bool redelivered = false;
};

/// A connection that puts deliveries together from frames.
class Receiver : public Link {
 public:
  using Link::Link;
  /// Reads all that the socket has and calls on_delivery(const Delivery&) for each. True if
  /// anything came.
  template <class OnDelivery>
  bool read(OnDelivery&& on_delivery) {
    bool moved = false;
    while (receive() > 0) {
      moved = true;
      arrived_ns_ = now_ns();
      each_frame(*this, [&](uint8_t type, std::string_view payload) {
        if (on_frame(type, payload)) on_delivery(static_cast<const Delivery&>(delivery_));
      });
      if (drained()) break;
    }
    return moved;
  }
  /// When the latest bytes were received.
  int64_t arrived_ns() const { return arrived_ns_; }

  uint32_t unsettled = 0;  // deliveries of the present batch

 private:
  /// True: with this frame a delivery is whole.
  bool on_frame(uint8_t type, std::string_view payload) {
    if (type == kMethodFrame) {
      uint32_t key = load32(payload.data());
      if (key != kBasicDeliver) {
        check_close(key, payload.substr(4));
        return false;
      }
      size_t tag_at = 5 + static_cast<uint8_t>(payload[4]);
      delivery_ = {.tag = load64(payload.data() + tag_at), .redelivered = payload[tag_at + 8] != 0};
    } else if (type == kHeaderFrame) {
      body_bytes_ = body_left_ = load64(payload.data() + 4);
      return body_left_ == 0;
    } else if (type == kBodyFrame) {
      if (body_left_ == body_bytes_ && payload.size() >= 8)
        delivery_.number = load64(payload.data());
      if (body_left_ == body_bytes_ && payload.size() >= 16)
        delivery_.stamp = load64(payload.data() + 8);
      body_left_ -= std::min<uint64_t>(body_left_, payload.size());
      return body_left_ == 0;
    }
    return false;
  }

  Delivery delivery_;
  int64_t arrived_ns_ = 0;
  uint64_t body_bytes_ = 0, body_left_ = 0;
};

/// The connections of options.consumers, which one thread serves.
struct Receivers {
  Receivers(const Options& options, bool no_ack) {
    for (uint32_t i = 0; i < options.consumers; ++i) {
      start_consuming(all.emplace_back(options), options, i % options.queues, no_ack);
      all.back().make_asynchronous();
    }
  }
  /// Waits a moment for input, or for `room` on a link that has output. False if nothing happened.
  bool wait(short room = POLLOUT) {
    polled.clear();
    for (const Link& link : all)
      polled.push_back({link.fd(), static_cast<short>(POLLIN | (link.out.empty() ? 0 : room)), 0});
    return ::poll(polled.data(), polled.size(), 20) > 0;
  }

  std::deque<Receiver> all;
  std::vector<pollfd> polled;
};

}  // namespace tarry::perf
