#include <algorithm>
#include <string>
#include <vector>

#include "cluster/transport/handshake.h"
#include "cluster/transport/link_frames.h"
#include "fuzz/fuzz_support.h"
#include "tarrymq/runtime/printable.h"

namespace tarry::transport {
namespace {

/// Returns why the greeting has failed, or "" if it wants more. The fuzzer does not have the
/// secret.
std::string greet_with(std::string_view bytes, bool dialing, size_t step) {
  static const NodeCredentials credentials("tarrymq", {"unknown to the fuzzer"});
  const Handshake::Setup setup{&credentials, std::string(32, 'n'), "", {}};
  Handshake handshake = dialing ? Handshake::dial(setup, std::nullopt)
                                : Handshake::answer(setup, [](bool) { return true; });
  while (!bytes.empty() && handshake.wanted() > 0) {
    FUZZ_CHECK(handshake.wanted() <= Handshake::kMessageBytesMax);
    const std::string_view part = bytes.substr(0, std::min(step, handshake.wanted()));
    handshake.receive(part);
    bytes.remove_prefix(part.size());
  }
  FUZZ_CHECK(!handshake.succeeded() && !handshake.client());
  std::string text = handshake.failure() ? handshake.failure()->text : "";
  FUZZ_CHECK(std::ranges::none_of(text, [](unsigned char c) { return c < ' ' || c == 0x7f; }));
  FUZZ_CHECK(printable(text) == text);
  return text;
}

std::string framed(FrameKind kind, ByteSpan payload) {
  return std::string(as_text(link_frame_header(kind, {&payload, 1}))).append(as_text(payload));
}

/// Returns the frames that were accepted, encoded again.
std::string read_frames(std::string_view bytes, size_t step) {
  LinkFrameReader reader;
  std::string accepted;
  while (!bytes.empty() && reader.fault() == nullptr) {
    const std::span<std::byte> room = reader.room();
    FUZZ_CHECK(!room.empty());
    const size_t count = std::min({step, room.size(), bytes.size()});
    std::memcpy(room.data(), bytes.data(), count);
    reader.add(count);
    bytes.remove_prefix(count);
    while (const auto frame = reader.next()) accepted += framed(frame->kind, frame->payload);
  }
  return accepted;
}

}  // namespace
}  // namespace tarry::transport

/// No input passes the greeting, only intact frames are accepted, and neither result depends on how
/// the bytes are split.
extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  using namespace tarry;
  using namespace tarry::transport;
  const std::string_view bytes = as_text(fuzz::input(data, std::min<size_t>(size, 4096)));
  for (const bool dialing : {false, true})
    FUZZ_CHECK(greet_with(bytes, dialing, 1) == greet_with(bytes, dialing, SIZE_MAX));

  const std::string whole = framed(FrameKind::changes, as_bytes(bytes)),
                    stream = whole + std::string(bytes);
  const std::string accepted = read_frames(stream, SIZE_MAX);
  FUZZ_CHECK(accepted.starts_with(whole) && stream.starts_with(accepted));
  FUZZ_CHECK(read_frames(stream, 1 + size % 7) == accepted);

  if (const auto origin = decode_origin(bytes)) {
    const auto again = decode_origin(encode_origin(*origin));
    FUZZ_CHECK(again && again->peer_address == origin->peer_address &&
               again->local_port == origin->local_port);
  }
  return 0;
}
