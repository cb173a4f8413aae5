#pragma once

#include <boost/intrusive/list.hpp>
#include <cstdint>
#include <list>
#include <map>
#include <optional>
#include <span>
#include <unordered_map>
#include <vector>

#include "queue/consumers/consumers.h"
#include "queue/stream/places.h"

namespace tarry {

/// A consumer of a stream.
struct StreamConsumer : Consumer {
  StreamCursor cursor;
  StreamFilter filter;
  ListHook in_line;  // links it into one of the lines of Readers while it has room

  // These are for a named reader.
  KeptPlace* place = nullptr;
  std::map<uint64_t, uint64_t> unsettled;  // ranges of offsets, as their first and their end
  uint64_t first_returned = UINT64_MAX;    // the lowest offset that has to come again
  std::optional<uint64_t> reply_token;     // Its consume-ok waits until the new place is stored.
  uint8_t era = 0;  // It changes when an operator moves the reader, and deliveries carry it.
  bool left = false;
};

/// Delivers a stream's messages to its consumers, and moves the places of the named ones. A
/// consumer that waits for credit or for messages costs nothing in a turn.
class Readers {
 public:
  Readers(QueueContext& queue, Answers& answers, StreamContents& contents, StreamPlaces& places)
      : queue_(queue), answers_(answers), contents_(contents), places_(places) {}

  size_t count() const { return all_.size() - leavers_; }
  std::vector<ConsumerInfo> infos() const;
  /// Only those that are `active` read. The caller may move their cursors forward.
  std::list<StreamConsumer>& all() { return all_; }

  // -- Commands. One for a consumer that has already left does nothing.

  void add(ConsumeRequest request, uint64_t token);
  void remove(ConsumerId id);
  void settle(Outcome outcome, std::span<const SettleRun> runs);
  void set_paused(ConsumerId id, bool paused);
  void note_arrived(ConsumerId id, uint64_t bytes);
  /// Lets the first consumer of a name read from the place, and forgets what earlier ones hold.
  void restart(KeptPlace& place);

  /// Runs one pass.
  void deliver();
  /// Cancels all consumers, because the stream has ended.
  void end();
  void close();

 private:
  using Line = boost::intrusive::list<
      StreamConsumer,
      boost::intrusive::member_hook<StreamConsumer, Consumer::ListHook, &StreamConsumer::in_line>,
      boost::intrusive::constant_time_size<false>>;

  StreamConsumer* find(ConsumerId id);
  Result<ReaderOptions, PeerError> check(const ConsumeRequest& request);
  void answer(StreamConsumer& reader, std::optional<PeerError> error = {});
  void erase(StreamConsumer& reader);
  void refresh(StreamConsumer& reader);
  void track(StreamConsumer& reader);
  uint64_t serve(StreamConsumer& reader, uint64_t most_bytes);
  void send(StreamConsumer& reader, uint64_t bytes);

  QueueContext& queue_;
  Answers& answers_;
  StreamContents& contents_;
  StreamPlaces& places_;

  Line ready_, at_end_, at_disk_;
  std::list<StreamConsumer> all_;  // in order of age
  std::unordered_map<ConsumerId, std::list<StreamConsumer>::iterator> by_id_;
  size_t leavers_ = 0;
  uint64_t seen_end_ = 0;
  std::vector<Delivery> batch_;
  LazyTimer memory_timer_;
};

}  // namespace tarry
