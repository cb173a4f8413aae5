#include <utility>

#include "session/channel_ending.h"
#include "session/connection_impl.h"
#include "tarrymq/runtime/limit_hits.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/utf8.h"

namespace tarry {
namespace {

// How long a client may take to answer connection.close.
constexpr int64_t kCloseTimeoutMs = 5'000;
// What it costs to close a socket and free its connection (runtime/slices.h).
constexpr int64_t kEndSteps = 48;

constexpr size_t kReplyTextMax = 255;  // a short string
constexpr size_t kQuotedBytesKept = 24;
constexpr std::string_view kCut = "...";

/// A text that is too long for the wire, with its longest quoted part (a name, a value) cut, so
/// that what was wrong with it still arrives. Texts without such a part lose their end.
std::string fitting(std::string text) {
  while (text.size() > kReplyTextMax) {
    size_t longest = 0, begin = 0;
    for (size_t open = text.find('\''); open != std::string::npos;) {
      const size_t close = text.find('\'', open + 1);
      if (close == std::string::npos) break;
      if (close - open - 1 > longest) longest = close - open - 1, begin = open + 1;
      open = text.find('\'', close + 1);
    }
    if (longest <= kQuotedBytesKept + kCut.size()) break;
    const size_t over = text.size() - kReplyTextMax + kCut.size();
    size_t kept = longest > over + kQuotedBytesKept ? longest - over : kQuotedBytesKept;
    while (kept > 0 && (static_cast<unsigned char>(text[begin + kept]) & 0xC0) == 0x80)
      --kept;  // not within a character
    text.replace(begin + kept, longest - kept, kCut);
  }
  text.resize(utf8_prefix(text, kReplyTextMax).size());
  return text;
}

std::string reply_text(const PeerError& error) {
  std::string text(reply::name(error.code));
  if (!error.text.empty()) text += " - " + error.text;
  return fitting(std::move(text));
}

}  // namespace

void ConnectionImpl::fail(Channel* c, const PeerError& error, uint32_t method) {
  if (state_ == State::closing || state_ == State::ended) return;
  const uint32_t at = error.class_id != 0 ? method_id::of(error.class_id, error.method_id) : method;
  const std::string text = reply_text(error);
  if (!c || error.hard || c->number == 0) {
    if (owed_.any()) return owed_.fail_later(nullptr, error, method);
    log_for("session")->warn("{}: connection closed with an error: {} {}", name_, error.code, text);
    return begin_close(error.code, text, at);
  }
  if (!c->open()) return;
  if (c->owes()) return owed_.fail_later(c, error, method);
  log_for("session")->info("{}: channel {} closed: {} {}", name_, c->number, error.code, text);
  c->flush_confirms();
  c->stop();
  start_job(ChannelEnding(*this, {c}, nullptr));
  send(c->number,
       method::ChannelClose{error.code, text, method_id::klass(at), method_id::method(at)});
}

void ConnectionImpl::fail_with(uint16_t code, std::string text, std::optional<uint32_t> method) {
  fail(nullptr, PeerError::connection(code, std::move(text)), method.value_or(method_));
}

void ConnectionImpl::on_deadline() {
  if (state_ != State::closing) {
    count_limit_hit(Limit::handshake_timeout);
    log_for("session")->warn(
        "{}: connection closed: the handshake did not finish within handshake_timeout_ms ({})",
        name_, settings_.handshake_timeout_ms);
  }
  port_.abort();
}

void ConnectionImpl::begin_close(uint16_t code, std::string_view text, uint32_t method) {
  for (const uint16_t number : channels_.numbers()) {
    if (Channel* c = channel(number); c->open()) c->flush_confirms();
  }
  state_ = State::closing;
  if (figures_) figures_->state.store(ConnectionState::closing, std::memory_order_relaxed);
  release_all();
  send(0, method::ConnectionClose{code, text, method_id::klass(method), method_id::method(method)});
  deadline_.schedule_in(kCloseTimeoutMs);
  update_reading();
}

void ConnectionImpl::close(uint16_t code, std::string text) {
  affine_.check();
  if (state_ == State::closing || state_ == State::ended) return;
  if (state_ == State::header) return port_.abort();
  if (committer_) {
    postponed_close_ = std::make_unique<PeerError>(PeerError::connection(code, std::move(text)));
    return touch(*committer_);
  }
  begin_close(code, reply_text(PeerError::connection(code, std::move(text))), 0);
}

void ConnectionImpl::close_now(uint16_t code, const std::string& text) {
  log_for("session")->warn("{}: connection closed: {}", name_, text);
  close(code, text);
  // A delivery without acknowledgement counts as done once it is sent, and the reset may lose it.
  auto_acks_.empty() ? port_.send_and_abort() : port_.abort();
}

void ConnectionImpl::on(const method::ConnectionClose&) {
  const auto farewell = std::make_shared<Farewell>();
  farewell->say = [this] {
    if (state_ == State::ended) return;
    send(0, method::ConnectionCloseOk{});
    end(true);
  };
  state_ = State::closing;
  release_all(farewell);
  update_reading();
  after_jobs([this, farewell] {
    if (state_ == State::closing) deadline_.schedule_in(kCloseTimeoutMs);
    farewell->one_left();
  });
}

/// As the client asks.
void ConnectionImpl::close_channel(Channel& c) {
  const auto farewell = std::make_shared<Farewell>();
  farewell->say = [this, number = c.number, serial = c.serial] {
    const Channel* left = channels_.find(number);
    if (state_ != State::running || !left || left->serial != serial) return;
    send(number, method::ChannelCloseOk{});
    remove_channel(number);
  };
  c.stop();
  start_job(ChannelEnding(*this, {&c}, farewell));
  after_jobs([farewell] { farewell->one_left(); });
}

/// Nothing is taken any more; what is in the outbound buffer leaves, then the port closes.
void ConnectionImpl::end(bool peer_said_goodbye) {
  state_ = State::ended;
  if (figures_) figures_->state.store(ConnectionState::closed, std::memory_order_relaxed);
  deadline_.cancel();  // from here on the port has its own
  release_all();
  after_jobs([this, peer_said_goodbye] {
    if (gone_) return;
    peer_said_goodbye ? port_.close_after_peer() : port_.close_after_flush();
  });
}

/// All that others hold for us: consumers, unacknowledged deliveries, exclusive queues.
void ConnectionImpl::release_all(const std::shared_ptr<Farewell>& farewell) {
  if (std::exchange(released_, true)) return;
  heartbeat_.stop();
  if (committer_) committer_->stop();
  owed_.forget_all();
  const auto owned = std::make_shared<std::vector<std::unique_ptr<Channel>>>(channels_.take_all());
  std::vector<Channel*> all;
  all.reserve(owned->size());
  for (const auto& c : *owned) all.push_back(c.get());
  ChannelEnding ending(*this, std::move(all), farewell);
  start_job([this, owned, ending = std::move(ending), ended = false](Slice& slice) mutable {
    ended = ended || ending(slice);
    if (!ended) return false;
    for (; !owned->empty(); owned->pop_back(), slice.spend(Slice::kStepsOfCommand)) {
      if (!slice.has_room()) return false;
      figures_->remove_channel(owned->back()->number);
      removed_.push_back(std::move(owned->back()));
    }
    memory_.charge_channels();
    if (vhost_) vhost_->connection_closed(id_);
    return true;
  });
}

bool ConnectionImpl::ready_to_end() {
  if (!std::exchange(peer_lost_, true)) {
    touch_committer();
    served_ = false;
  }
  port_waits_ = false;
  continue_ending();
  port_waits_ = state_ != State::ended || has_jobs();
  return !port_waits_;
}

/// The peer is lost. A crowd of such connections ends in slices, and so does a single large one.
void ConnectionImpl::continue_ending() {
  if (state_ != State::ended) {
    if (committer_ || in_line_) return;
    if (!served_ && !shard().has_room()) return join_line();
    state_ = State::ended;
    deadline_.cancel();
    spend(kEndSteps);
    release_all();
  }
  if (!has_jobs() && std::exchange(port_waits_, false)) port_.abort();
}

void ConnectionImpl::on_closed() {
  if (gone_) return;
  affine_.check();
  gone_ = true;
  end();
  if (has_jobs()) run_jobs(Slice(INT32_MAX));
  // What the socket never took was never delivered.
  settle_auto_acks(UINT64_MAX, Outcome::not_delivered);
  *self_ = nullptr;
  home_->remove_sink(id_);
  home_->forget(id_);
  if (!figures_) return;
  list_.remove(id_);
  access_.connection_closed(id_);
}

void ConnectionImpl::remove_channel(uint16_t number) {
  if (figures_) figures_->remove_channel(number);
  removed_.push_back(channels_.remove(number));
  memory_.charge_channels();
  flush_later();
}

}  // namespace tarry
