#pragma once

#include <cstddef>
#include <cstdint>

namespace tarry {

/// True if a FIN or a reset has arrived, even behind data that has not been read.
bool socket_closed_by_peer(int fd);

/// How many bytes have arrived and have not been read.
size_t socket_unread_bytes(int fd);

/// For how long the peer's host has acknowledged nothing although the kernel keeps trying. It is 0
/// for a host that answers, even if its program does not read.
int64_t socket_unanswered_ms(int fd);

}  // namespace tarry
