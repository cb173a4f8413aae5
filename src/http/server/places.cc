#include "http/server/places.h"

#include <algorithm>
#include <deque>
#include <list>
#include <mutex>
#include <optional>
#include <utility>

namespace tarry::http {

struct Places::Line {
  explicit Line(size_t count) : free(count) {}
  /// Gives a free place to the oldest request of the party whose turn it is.
  void advance();

  std::mutex mutex;
  size_t free;
  struct Party {
    std::string name;
    std::deque<std::weak_ptr<Place>> requests{};
  };
  std::list<Party> waiting;  // in the order of their turns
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
      if (responder) {
        for (Line::Party& party : line->waiting)
          std::erase_if(party.requests, [](const auto& one) { return one.expired(); });
        line->waiting.remove_if([](const Line::Party& party) { return party.requests.empty(); });
      } else {
        ++line->free;
      }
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
    while (free > 0 && !next && !waiting.empty()) {
      auto& requests = waiting.front().requests;
      next = requests.front().lock();
      requests.pop_front();
      if (requests.empty())
        waiting.pop_front();
      else
        waiting.splice(waiting.end(), waiting, waiting.begin());
    }
    if (!next) return;
    --free;
  }
  const Responder responder = *std::exchange(next->responder, std::nullopt);
  responder.go_on_later([next, responder, begin = std::exchange(next->begin, nullptr)] {
    if (!responder.abandoned()) begin(next);
  });
}

Places::Places(size_t count) : line_(std::make_shared<Line>(count)) {}

void Places::ask(const Responder& responder, Begin begin, const std::string& party) {
  const auto place = std::make_shared<Place>(line_, responder, std::move(begin));
  responder.hold(place);
  {
    const std::lock_guard lock(line_->mutex);
    auto own = std::ranges::find(line_->waiting, party, &Line::Party::name);
    if (own == line_->waiting.end()) own = line_->waiting.insert(own, {party});
    own->requests.push_back(place);
  }
  line_->advance();
}

}  // namespace tarry::http
