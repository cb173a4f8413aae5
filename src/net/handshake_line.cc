#include "net/handshake_line.h"

#include "net/greeting.h"

namespace tarry {

void HandshakeLine::join(Greeting& greeting, bool preferred) {
  (preferred ? preferred_ : others_).push_back(&greeting);
  shard_.note_postponed();
  run_next();
}

void HandshakeLine::run_next() {
  auto& line = preferred_.empty() ? others_ : preferred_;
  if (running_ || line.empty()) return;
  running_ = std::make_shared<Greeting*>(line.front());
  line.pop_front();
  thread_.run([this, greeting = *running_, wanted = std::weak_ptr(running_)] {
    shard_.post([this, greeting, wanted, step = greeting->shake_hands()] {
      if (wanted.expired()) return;
      running_.reset();
      run_next();
      greeting->after_step(step);
    });
  });
}

void HandshakeLine::clear() {
  if (running_) thread_.wait();
  running_.reset();
  preferred_.clear();
  others_.clear();
}

}  // namespace tarry
