#include "runtime/poller.h"

#include <poll.h>
#include <sys/eventfd.h>
#include <sys/timerfd.h>

#include <algorithm>
#include <cerrno>
#include <system_error>

#include "tarrymq/runtime/shard.h"

namespace tarry {
namespace {

constexpr int64_t kWakeSecondNs = 1'000'000'000;

int or_throw(int result, const char* call) {
  if (result < 0) throw std::system_error(errno, std::system_category(), call);
  return result;
}

}  // namespace

Poller::Poller(const Clock& clock) : clock_(clock) {
  if (!clock.is_manual()) open();  // Simulations have many shards, which never wait.
}

void Poller::open() {
  if (epoll_) return;
  epoll_ = Descriptor(or_throw(::epoll_create1(EPOLL_CLOEXEC), "epoll_create1"));
  bell_ = Descriptor(or_throw(::eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC), "eventfd"));
  // Unlike the timeout of a wait, this clock goes on while the machine is suspended.
  timer_ = Descriptor(
      or_throw(::timerfd_create(CLOCK_BOOTTIME, TFD_NONBLOCK | TFD_CLOEXEC), "timerfd_create"));
  for (Descriptor* own : {&bell_, &timer_}) {
    // Each write and each expiry is an edge, so neither descriptor is ever read.
    epoll_event event{.events = EPOLLIN | EPOLLET, .data = {.ptr = own}};
    or_throw(::epoll_ctl(epoll_.get(), EPOLL_CTL_ADD, own->get(), &event), "epoll_ctl");
  }
}

void Poller::wake_at(std::optional<SteadyTime> due) {
  if (ignored_until_ && (!due || *ignored_until_ < *due)) due = ignored_until_;
  if (due == due_) return;
  due_ = due;
  if (!due) return arm(0);
  // The timeout is relative because a Clock may have any origin. It is set again if the machine
  // was suspended between reading the clock and setting it.
  SteadyTime now;
  do {
    now = clock_.steady_now();
    arm(std::max<int64_t>(due->ns - now.ns, 1));
  } while (clock_.steady_now().ns - now.ns > kWakeSecondNs);
}

void Poller::arm(int64_t in_ns) {
  itimerspec timeout{};
  timeout.it_value = {in_ns / kWakeSecondNs, in_ns % kWakeSecondNs};
  // This call fails only for a bad descriptor or a malformed time.
  (void)::timerfd_settime(timer_.get(), 0, &timeout, nullptr);
}

void Poller::wake() { (void)::eventfd_write(bell_.get(), 1); }  // It counts to 2^64.

bool Poller::has_events() const {
  pollfd set{epoll_.get(), POLLIN, 0};
  return ignored_until_ || ::poll(&set, 1, 0) != 0;
}

bool Poller::prepare(bool wait) {
  if (wait) open();
  socket_left_ = false;
  return wait || sockets_ > 0;
}

int Poller::collect(int most, bool wait) {
  return std::max(0, ::epoll_wait(epoll_.get(), events_.data(), most, wait ? -1 : 0));
}

void Poller::dispatch(Shard& shard, int count) {
  // A turn that was borrowed during the wait may have ended any of these sockets. The kernel will
  // report the others again.
  const bool stale = socket_left_;
  next_ = 0;
  count_ = count;
  if (std::exchange(ignored_until_, std::nullopt)) {
    (void)control(EPOLL_CTL_MOD, *last_read_, EPOLLIN);  // It needs no room.
    shard.note_handler();
    last_read_->on_ready_(EPOLLIN);
  }
  while (next_ < count_) {
    const epoll_event event = events_[next_++];
    if (event.data.ptr == &timer_) {
      due_.reset();
    } else if (event.data.ptr != &bell_ && event.data.ptr != nullptr && !stale) {
      shard.note_handler();
      static_cast<ShardSocket*>(event.data.ptr)->on_ready_(event.events);
    }
  }
}

void Poller::gather_trickle(SteadyTime now) {
  if (trickle_.goes_on(now) && last_read_ && control(EPOLL_CTL_MOD, *last_read_, 0))
    ignored_until_ = SteadyTime{now.ns + Trickle::kPauseNs};
}

bool Poller::control(int operation, ShardSocket& socket, uint32_t events) {
  epoll_event event{.events = events, .data = {.ptr = &socket}};
  return ::epoll_ctl(epoll_.get(), operation, socket.get(), &event) == 0;
}

/// A socket that waits for nothing leaves the set, which would still report its errors.
bool Poller::change(ShardSocket& socket, uint32_t events) {
  open();
  const int operation = socket.watched_ == 0 ? EPOLL_CTL_ADD
                        : events == 0        ? EPOLL_CTL_DEL
                                             : EPOLL_CTL_MOD;
  if (!control(operation, socket, events) && events != 0) return false;
  if (&socket == last_read_) {
    last_read_ = nullptr;
    ignored_until_.reset();
  }
  if (socket.watched_ == 0) ++sockets_;
  socket.watched_ = events;
  socket.poller_ = events == 0 ? nullptr : this;
  if (events != 0) return true;
  --sockets_;
  socket_left_ = true;
  for (int i = next_; i < count_; ++i) {
    if (events_[i].data.ptr == &socket) events_[i].data.ptr = nullptr;
  }
  return true;
}

bool ShardSocket::watch(Shard& shard, uint32_t events) {
  return events == watched_ || (poller_ ? *poller_ : shard.poller()).change(*this, events);
}

void ShardSocket::note_read(size_t bytes) {
  if (watched_ != EPOLLIN || poller_->ignored_until_) return;
  if (std::exchange(poller_->last_read_, this) != this) poller_->trickle_.interrupt();
  poller_->trickle_.note_read(bytes);
}

void ShardSocket::note_sent() {
  if (poller_) poller_->note_output();
}

void ShardSocket::unwatch() {
  if (poller_) poller_->change(*this, 0);
}

}  // namespace tarry
