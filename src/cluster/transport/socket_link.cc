#include "cluster/transport/socket_link.h"

#include <poll.h>
#include <sys/eventfd.h>
#include <sys/ioctl.h>
#include <sys/socket.h>

#include <algorithm>
#include <climits>

#include "tarrymq/io/event_loop.h"

namespace tarry::transport {
namespace {

constexpr size_t kSendBlockBytes = size_t{64} << 10;
constexpr size_t kSpareSendBlocksMax = 32;
constexpr size_t kBytesBetweenIdleCalls = size_t{4} << 20;
constexpr size_t kBlocksPerWrite = 4;  // They bound how long a sender waits for the lock.
constexpr int64_t kLinkGoodbyeMs = 200;
constexpr int64_t kIdleWaitMaxMs = 3'600'000;
// After a read this large, or callbacks this slow, more input has probably arrived. Otherwise the
// link saves the read that would only find nothing.
constexpr size_t kBulkReadBytes = size_t{16} << 10;
constexpr int64_t kSlowCallbacksUs = 200;

int poll_until(std::span<pollfd> watched, int64_t until_us) {
  const int64_t left_ms = (std::max<int64_t>(until_us - monotonic_us(), 0) + 999) / 1'000;
  return ::poll(watched.data(), watched.size(), static_cast<int>(left_ms));
}

/// Returns false if the time has run out.
bool await_socket(int socket, short events, int64_t until_us) {
  pollfd watched{socket, events, 0};
  return monotonic_us() < until_us && poll_until({&watched, 1}, until_us) != 0;
}

}  // namespace

void SendQueue::append(ByteSpan bytes) {
  while (!bytes.empty()) {
    const size_t used = (begin_ + size_) % kSendBlockBytes;
    if (used == 0) {
      if (spare_.empty()) spare_.emplace_back(new std::byte[kSendBlockBytes]);
      blocks_.push_back(std::move(spare_.back()));
      spare_.pop_back();
    }
    const size_t count = std::min(bytes.size(), kSendBlockBytes - used);
    std::memcpy(blocks_.back().get() + used, bytes.data(), count);
    size_ += count;
    bytes = bytes.subspan(count);
  }
}

std::span<iovec> SendQueue::front(std::span<iovec> pieces) const {
  size_t count = 0;
  for (size_t left = size_, skip = begin_; left > 0 && count < pieces.size(); skip = 0, ++count) {
    pieces[count] = {blocks_[count].get() + skip, std::min(left, kSendBlockBytes - skip)};
    left -= pieces[count].iov_len;
  }
  return pieces.first(count);
}

void SendQueue::drop_front(size_t bytes) {
  size_ -= bytes;
  begin_ += bytes;
  const size_t finished = size_ == 0 ? blocks_.size() : begin_ / kSendBlockBytes;
  begin_ = size_ == 0 ? 0 : begin_ % kSendBlockBytes;
  for (size_t n = 0; n < finished; ++n) {
    if (spare_.size() < kSpareSendBlocksMax) spare_.push_back(std::move(blocks_.front()));
    blocks_.pop_front();
  }
}

SocketLink::SocketLink(SocketStream stream, Descriptor wake, std::string peer)
    : peer_(std::move(peer)),
      encrypted_(stream.tls() != nullptr),
      stream_(std::move(stream)),
      wake_(std::move(wake)),
      receive_mutex_(encrypted_ ? send_mutex_ : plain_receive_mutex_),
      heard_ms_(monotonic_ms()) {}

void SocketLink::send_changes(std::span<const ByteSpan> pieces) {
  send(FrameKind::changes, pieces);
}

void SocketLink::send_control(ByteSpan message) { send(FrameKind::control, {&message, 1}); }

void SocketLink::send(FrameKind kind, std::span<const ByteSpan> pieces) {
  size_t size = 0;
  for (const ByteSpan piece : pieces) size += piece.size();
  if (size > kLinkPayloadBytesMax) {
    const std::lock_guard lock(send_mutex_);
    return begin_closing("a frame of " + std::to_string(size) + " bytes is too large to send");
  }
  const auto header = link_frame_header(kind, pieces);
  const std::lock_guard lock(send_mutex_);
  if (closing_ || send_end_) return;
  size_t sent = 0;
  if (!encrypted_) {
    write_queued();  // The link's thread may be waiting for the disk.
    if (queue_.size() == 0 && !send_end_) sent = write_directly(header, pieces);
    if (sent == header.size() + size || send_end_) return;
  }
  const auto keep = [&](ByteSpan bytes) {
    const size_t skipped = std::min(sent, bytes.size());
    sent -= skipped;
    queue_.append(bytes.subspan(skipped));
  };
  const bool thread_knows = queued_bytes_ > 0;
  keep(header);
  for (const ByteSpan piece : pieces) keep(piece);
  if (encrypted_) write_queued();
  queued_bytes_ = queue_.size();
  if (queued_bytes_ > 0 && !thread_knows) ::eventfd_write(wake_.get(), 1);
}

size_t SocketLink::write_directly(ByteSpan header, std::span<const ByteSpan> pieces) {
  std::array<iovec, IOV_MAX> batch;
  size_t count = 0, offered = 0, sent = 0;
  const auto add = [&](ByteSpan bytes) {
    batch[count++] = {const_cast<std::byte*>(bytes.data()), bytes.size()};
    offered += bytes.size();
  };
  add(header);
  do {
    for (; !pieces.empty() && count < batch.size(); pieces = pieces.subspan(1)) add(pieces.front());
    Transfer written = stream_.write_pieces({batch.data(), std::exchange(count, 0)});
    if (written.end) stop_sending(std::move(*written.end));
    sent += written.bytes;
  } while (sent == offered && !pieces.empty());
  return sent;
}

void SocketLink::write_queued() {
  if (queue_.size() == 0) return;
  std::array<iovec, kBlocksPerWrite> room{};
  const std::span<iovec> blocks = queue_.front(room);
  Transfer written;
  if (!encrypted_) {
    written = stream_.write_pieces(blocks);
  } else {
    for (const iovec& block : blocks) {
      Transfer one = stream_.write({static_cast<const std::byte*>(block.iov_base), block.iov_len});
      written = {written.bytes + one.bytes, std::move(one.end)};
      if (one.bytes < block.iov_len) break;
    }
  }
  if (written.end) return stop_sending(std::move(*written.end));
  queue_.drop_front(written.bytes);
  queued_bytes_ = queue_.size();
}

// The link's thread still delivers the frames that have arrived, and then finds the end.
void SocketLink::stop_sending(LinkEnd end) {
  if (!send_end_) send_end_ = std::move(end);
  queue_ = {};
  queued_bytes_ = 0;
  ::shutdown(stream_.socket(), SHUT_RDWR);
}

void SocketLink::close() {
  const std::lock_guard lock(send_mutex_);
  begin_closing("this node closed the connection");
}

void SocketLink::begin_closing(std::string text) {
  if (closing_.exchange(true)) return;
  closing_text_ = std::move(text);
  // The peer learns of it at once, even if the link's thread hangs on the disk.
  write_queued();
  if (queue_.size() == 0) stream_.end_writing();
  ::eventfd_write(wake_.get(), 1);
}

int64_t SocketLink::silent_ms() const {
  const std::lock_guard lock(receive_mutex_);
  int unread = 0;
  if (stream_.socket() >= 0 && ::ioctl(stream_.socket(), FIONREAD, &unread) == 0 && unread > 0)
    return 0;
  return monotonic_ms() - heard_ms_;
}

void SocketLink::run(LinkReceiver& receiver) {
  receiver.on_open(shared_from_this());
  LinkEnd end = serve(receiver);
  const bool orderly = end.cause == LinkEnd::Cause::closed_here;
  if (orderly) send_the_rest();
  {
    const std::lock_guard lock(send_mutex_);
    closing_ = true;
    queue_ = {};
    queued_bytes_ = 0;
    stream_.end_writing();
  }
  end.text = peer_ + ": " + end.text;
  receiver.on_close(end);
  if (orderly) await_peers_close();
  const std::scoped_lock lock(send_mutex_, plain_receive_mutex_);
  stream_ = {};
  wake_ = {};
}

LinkEnd SocketLink::serve(LinkReceiver& receiver) {
  LinkFrameReader reader;
  int64_t idle_due_us = 0;
  size_t since_idle = 0;
  bool may_read = true;
  while (!closing_) {
    if (queued_bytes_ > 0) {
      const std::lock_guard lock(send_mutex_);
      write_queued();
    }
    if (may_read) {
      const std::span<std::byte> room = reader.room();
      Transfer got = receive(room);
      if (got.end) return explain(std::move(*got.end));
      reader.add(got.bytes);
      const int64_t began_us = monotonic_us();
      while (!closing_) {
        const auto frame = reader.next();
        if (!frame) break;
        receiver.on_frame(frame->kind, frame->payload);
        since_idle += kLinkHeaderBytes + frame->payload.size();
      }
      if (reader.fault() != nullptr) return {LinkEnd::Cause::rejected, reader.fault()};
      may_read = got.bytes >= std::min(room.size(), kBulkReadBytes) ||
                 (got.bytes > 0 && monotonic_us() - began_us > kSlowCallbacksUs);
    }
    if (closing_) break;
    if (since_idle >= (may_read ? kBytesBetweenIdleCalls : 1) || monotonic_us() >= idle_due_us) {
      const int64_t wait_ms = std::clamp<int64_t>(receiver.on_idle(), 0, kIdleWaitMaxMs);
      idle_due_us = monotonic_us() + wait_ms * 1'000;
      since_idle = 0;
    }
    if (!may_read) may_read = wait(idle_due_us);
  }
  const std::lock_guard lock(send_mutex_);
  return {LinkEnd::Cause::closed_here, closing_text_};
}

Transfer SocketLink::receive(std::span<std::byte> room) {
  const std::lock_guard lock(receive_mutex_);
  Transfer got = stream_.read(room);
  if (got.bytes > 0) heard_ms_ = monotonic_ms();
  return got;
}

LinkEnd SocketLink::explain(LinkEnd read_end) {
  const std::lock_guard lock(send_mutex_);
  if (closing_) return {LinkEnd::Cause::closed_here, closing_text_};
  // The kernel reports an error only once. If a sender got it, the reader sees an ordinary end.
  if (send_end_ && read_end.cause == LinkEnd::Cause::closed_by_peer) return *send_end_;
  return read_end;
}

bool SocketLink::wait(int64_t until_us) {
  const auto events = static_cast<short>(queued_bytes_ > 0 ? POLLIN | POLLOUT : POLLIN);
  std::array<pollfd, 2> watched{{{stream_.socket(), events, 0}, {wake_.get(), POLLIN, 0}}};
  if (poll_until(watched, until_us) <= 0) return false;
  eventfd_t count = 0;
  if (watched[1].revents != 0) ::eventfd_read(wake_.get(), &count);
  return (watched[0].revents & ~POLLOUT) != 0;
}

void SocketLink::send_the_rest() {
  const int64_t until_us = monotonic_us() + kLinkGoodbyeMs * 1'000;
  while (queued_bytes_ > 0 && await_socket(stream_.socket(), POLLOUT, until_us)) {
    const std::lock_guard lock(send_mutex_);
    write_queued();
  }
}

// Input that arrives at a closed socket resets the connection, and the kernel then drops the bytes
// that it has not sent yet.
void SocketLink::await_peers_close() {
  const int64_t until_us = monotonic_us() + kLinkGoodbyeMs * 1'000;
  while (stream_.discard_input() && await_socket(stream_.socket(), POLLIN, until_us)) {
  }
}

}  // namespace tarry::transport
