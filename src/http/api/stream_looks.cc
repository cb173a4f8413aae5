#include "http/api/stream_looks.h"

#include <algorithm>

namespace tarry::http {
namespace {

constexpr size_t kStreamsAskedMax = 1000;

/// Asks one stream after the other, so that only one whole answer is in memory at a time.
struct ReaderCensus {
  Management& broker;
  Responder responder;
  std::vector<StreamReaders> streams;
  std::function<void(std::vector<StreamReaders>)> then;
  size_t next = 0, room = kStreamPlacesMax;
};

void ask_next_stream(const std::shared_ptr<ReaderCensus>& census) {
  if (census->next == census->streams.size() || census->room == 0)
    return census->then(std::move(census->streams));
  StreamReaders& one = census->streams[census->next++];
  census->broker.queues->look_at(one.vhost, one.stream, [census, &one](QueueLook look) {
    one.readers = std::move(look.readers);
    census->responder.go_on_later([census, &readers = one.readers] {
      std::ranges::sort(readers, std::greater(), &StreamReaderInfo::lag);
      readers.resize(std::min(readers.size(), census->room));
      census->room -= readers.size();
      ask_next_stream(census);
    });
  });
}

}  // namespace

void look_at_readers(Management& broker, const Responder& responder,
                     std::vector<StreamReaders> streams,
                     std::function<void(std::vector<StreamReaders>)> then) {
  std::ranges::sort(streams, std::greater(), &StreamReaders::weight);
  streams.resize(std::min(streams.size(), kStreamsAskedMax));
  ask_next_stream(std::make_shared<ReaderCensus>(
      ReaderCensus{broker, responder, std::move(streams), std::move(then)}));
}

}  // namespace tarry::http
