#pragma once

#include <chrono>
#include <condition_variable>
#include <deque>
#include <future>
#include <memory>
#include <string>
#include <thread>
#include <vector>

#include "storage/replication/comparison.h"

namespace tarry {

/// The leader's end of the connection to one follower. Its thread runs the comparison, and the
/// threads of the store send the live changes.
class FollowerFeed final : public ChangeFeed {
 public:
  FollowerFeed(ChangeLog& log, std::string member, std::shared_ptr<ChangeChannel> channel);
  ~FollowerFeed() override;

  std::string receive(ByteSpan frame) override;
  /// Runs one step of the comparison. A test calls it for a manual store.
  Comparison::Step step();

  // -- These need the log's mutex.

  /// `serial` is that of the change's segment.
  void offer(const Change& change, ByteSpan payload, uint64_t serial);
  void send_offered(uint64_t position, bool urgent);
  /// Stops sending for good.
  void end();
  void describe(FollowerProgress& progress) const;
  /// Reports whether the follower is expected to become live by itself.
  bool is_comparing() const;
  bool can_fetch() const;
  std::future<FetchedBytes> fetch(const Change& wanted, uint32_t bytes);
  /// Reports whether the follower has missed a wipe and could take part in one now.
  bool needs_wipe() const;
  /// Sends a change of a wipe if the follower has been live since that began.
  void send_wipe(const Change& change, ByteSpan payload);
  size_t queued_bytes() const { return channel_->queued_bytes(); }

 private:
  std::string take_holdings(ChangeFrameReader& frame);
  std::string take_fetched(ChangeFrameReader& frame);
  void take_wipe(const Change& entry);
  bool can_wipe() const;
  void end_comparison();
  void thread_main();

  ChangeLog& log_;
  const std::string member_;
  const std::shared_ptr<ChangeChannel> channel_;
  FollowerHoldings incoming_;  // Only receive() uses it.

  // The log's mutex guards these.
  ChangeFrameWriter writer_;
  std::shared_ptr<Comparison> comparison_;
  /// Freeing these takes long, so the next step does it without the mutex.
  std::vector<std::shared_ptr<Comparison>> ended_comparisons_;
  std::deque<std::promise<FetchedBytes>> fetches_;
  std::string trouble_;
  bool ended_ = false;
  bool knows_wipes_ = false;  // Versions before 0.27 do not.
  bool missed_wipe_ = false, is_wiping_ = false;
  std::condition_variable wake_;

  std::thread thread_;
};

}  // namespace tarry
