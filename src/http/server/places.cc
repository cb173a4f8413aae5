#include "http/server/places.h"

#include <deque>
#include <mutex>
#include <optional>
#include <utility>

namespace tarry::http {

struct Places::Line {
  explicit Line(size_t count) : free(count) {}
  /// Gives a free place to the request that has waited longest.
  void advance();

  std::mutex mutex;
  size_t free;
  std::deque<std::weak_ptr<Place>> waiting;
};

/// The request's connection owns it. Any thread may be the last to let go of it.
struct Places::Place {
  Place(std::shared_ptr<Line> l, const Responder& r, Begin b)
      : line(std::move(l)), responder(r), begin(std::move(b)) {}
  Place(const Place&) = delete;
  Place& operator=(const Place&) = delete;
  ~Place() {
    {
      const std::lock_guard lock(line->mutex);
      if (responder)
        std::erase_if(line->waiting, [](const auto& one) { return one.expired(); });
      else
        ++line->free;
    }
    line->advance();
  }

  const std::shared_ptr<Line> line;
  std::optional<Responder> responder;  // until it is the request's turn
  Begin begin;
};

void Places::Line::advance() {
  std::shared_ptr<Place> next;
  {
    const std::lock_guard lock(mutex);
    for (; free > 0 && !next && !waiting.empty(); waiting.pop_front())
      next = waiting.front().lock();
    if (!next) return;
    --free;
  }
  const Responder responder = *std::exchange(next->responder, std::nullopt);
  responder.go_on_later([next, responder, begin = std::exchange(next->begin, nullptr)] {
    if (!responder.abandoned()) begin(next);
  });
}

Places::Places(size_t count) : line_(std::make_shared<Line>(count)) {}

void Places::ask(const Responder& responder, Begin begin) {
  const auto place = std::make_shared<Place>(line_, responder, std::move(begin));
  responder.hold(place);
  {
    const std::lock_guard lock(line_->mutex);
    line_->waiting.push_back(place);
  }
  line_->advance();
}

}  // namespace tarry::http
