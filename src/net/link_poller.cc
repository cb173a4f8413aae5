#include "net/link_poller.h"

#include <sys/epoll.h>

#include <algorithm>
#include <array>
#include <boost/asio/io_context.hpp>
#include <utility>

#include "net/tcp_link.h"
#include "tarrymq/runtime/shard_handler.h"

namespace tarry {

LinkPoller::LinkPoller(Shard& shard)
    : shard_(shard), epoll_(shard.io(), ::epoll_create1(EPOLL_CLOEXEC)) {}

bool LinkPoller::change(TcpLink& link, int socket, uint32_t before, uint32_t wanted) {
  if (wanted == before) return true;
  if (!waiting_ && wanted != 0) shard_.at_turn_end(TurnStage::storage, *this);
  // A socket that waits for nothing leaves the set, which would still report its errors.
  const int operation = before == 0 ? EPOLL_CTL_ADD : wanted == 0 ? EPOLL_CTL_DEL : EPOLL_CTL_MOD;
  epoll_event event{.events = wanted, .data = {.ptr = &link}};
  return ::epoll_ctl(epoll_.native_handle(), operation, socket, &event) == 0;
}

void LinkPoller::on_turn_end() {
  if (std::exchange(waiting_, true)) return;
  epoll_.async_wait(boost::asio::posix::descriptor_base::wait_read,
                    shard_handler([weak = std::weak_ptr(self_)](const boost::system::error_code&) {
                      if (const auto self = weak.lock()) (*self)->poll();
                    }));
}

/// The kernel reports ready sockets in rotation. A link can only end itself here, so the events of
/// the others stay valid.
void LinkPoller::poll() {
  waiting_ = false;
  shard_.at_turn_end(TurnStage::storage, *this);
  std::array<epoll_event, 64> events;
  for (int room = 0, count = 0; count == room && shard_.handlers_left() > 0;) {
    room = std::min<int>(shard_.handlers_left(), events.size());
    count = ::epoll_wait(epoll_.native_handle(), events.data(), room, 0);
    for (int i = 0; i < count; ++i) {
      shard_.note_handler();
      static_cast<TcpLink*>(events[i].data.ptr)->on_ready(events[i].events);
    }
  }
}

}  // namespace tarry
