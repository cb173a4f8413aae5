#include "net/socket_state.h"

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sys/ioctl.h>
#include <sys/socket.h>

namespace tarry {

bool socket_closed_by_peer(int fd) {
  pollfd watched{fd, POLLRDHUP, 0};
  return ::poll(&watched, 1, 0) > 0;
}

size_t socket_unread_bytes(int fd) {
  int bytes = 0;
  return ::ioctl(fd, FIONREAD, &bytes) == 0 ? static_cast<size_t>(bytes) : 0;
}

int64_t socket_unanswered_ms(int fd) {
  constexpr int kTriesMin = 3;
  constexpr uint32_t kAnswerMs = 1'000;
  tcp_info info{};
  socklen_t size = sizeof info;
  if (::getsockopt(fd, IPPROTO_TCP, TCP_INFO, &info, &size) != 0) return 0;
  // A live peer that drops our data for lack of room makes the kernel retransmit, too. The pauses
  // grow then, but each try is answered, so the last answer is no older than the last try.
  const bool data_unanswered = info.tcpi_retransmits >= kTriesMin &&
                               info.tcpi_last_data_sent >= kAnswerMs &&
                               info.tcpi_last_ack_recv > info.tcpi_last_data_sent;
  return data_unanswered || info.tcpi_probes >= kTriesMin ? info.tcpi_last_ack_recv : 0;
}

}  // namespace tarry
