#include "tarrymq/monitor/stream_looks.h"

#include <algorithm>

#include "tarrymq/runtime/fair_share.h"

namespace tarry::monitor {
namespace {

constexpr size_t kStreamsAskedMax = 1000;

/// Asks one stream after the other, so that only one whole answer is in memory at a time.
struct ReaderCensus {
  Management& broker;
  Later later;
  std::vector<StreamReaders> streams;
  std::function<void(std::vector<StreamReaders>)> then;
  size_t next = 0;
  struct Found {
    StreamReaders* stream;
    StreamReaderInfo reader;
  };
  std::vector<Found> found{};

  void cut() {
    keep_fairly(
        found, kStreamPlacesMax,
        [](const Found& one) { return std::string_view(one.stream->vhost); },
        [](const Found& one, const Found& other) {
          return std::pair(one.stream->weight, one.reader.lag) >
                 std::pair(other.stream->weight, other.reader.lag);
        });
  }
};

void ask_next_stream(const std::shared_ptr<ReaderCensus>& census) {
  if (census->next == census->streams.size()) {
    census->cut();
    for (auto& [stream, reader] : census->found) stream->readers.push_back(std::move(reader));
    return census->then(std::move(census->streams));
  }
  StreamReaders& one = census->streams[census->next++];
  census->broker.queues->look_at(one.vhost, one.stream, [census, &one](QueueLook look) {
    one.readers = std::move(look.readers);
    census->later([census, &one] {
      for (StreamReaderInfo& reader : std::exchange(one.readers, {}))
        census->found.push_back({&one, std::move(reader)});
      if (census->found.size() >= 2 * kStreamPlacesMax) census->cut();
      ask_next_stream(census);
    });
  });
}

}  // namespace

void look_at_readers(Management& broker, const Later& later, std::vector<StreamReaders> streams,
                     std::function<void(std::vector<StreamReaders>)> then) {
  keep_fairly(streams, kStreamsAskedMax, &StreamReaders::vhost,
              [](const auto& one, const auto& other) { return one.weight > other.weight; });
  ask_next_stream(std::make_shared<ReaderCensus>(
      ReaderCensus{broker, later, std::move(streams), std::move(then)}));
}

}  // namespace tarry::monitor
