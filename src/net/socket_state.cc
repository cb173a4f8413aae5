#include "net/socket_state.h"

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>

namespace tarry {

bool socket_closed_by_peer(int fd) {
  pollfd watched{fd, POLLRDHUP, 0};
  return ::poll(&watched, 1, 0) > 0;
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

void limit_socket_buffers(int fd, size_t memory_limit, size_t connections) {
  constexpr size_t kConnectionsMin = 8, kSelfTunedFrom = 2 << 20;
  // A smaller buffer would drop data that the window of the TCP handshake has already allowed.
  constexpr size_t kReceiveBufferMin = 64 << 10, kUnsentMin = 4 << 10;
  static const auto host_memory =
      static_cast<size_t>(::sysconf(_SC_PHYS_PAGES) * ::sysconf(_SC_PAGESIZE));
  // The kernel keeps all sockets within a tenth of the host's memory (net.ipv4.tcp_mem).
  if (host_memory / 10 <= memory_limit / 4) return;
  const size_t bytes = memory_limit / 32 / std::max(connections, kConnectionsMin);
  if (bytes >= kSelfTunedFrom) return;
  const auto receive =
      static_cast<int>(std::max(bytes, kReceiveBufferMin) / 2);  // Linux doubles it
  // Unlike SO_SNDBUF, this does not limit the data in flight to a client that reads.
  const auto unsent = static_cast<int>(std::max(bytes, kUnsentMin));
  // The connection also works without these options.
  (void)::setsockopt(fd, SOL_SOCKET, SO_RCVBUF, &receive, sizeof receive);
  (void)::setsockopt(fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, &unsent, sizeof unsent);
}

}  // namespace tarry
