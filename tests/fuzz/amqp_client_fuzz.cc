#include <string>

#include "fuzz/fuzz_support.h"
#include "tarrymq/links/amqp_client.h"

namespace {
using namespace tarry;
using links::AmqpClient;

/// Behaves like both ends of a link at once, and notes all that the client reports and sends.
class Recorder final : public AmqpClient::Events {
 public:
  /// The server's bytes arrive in pieces of `step`.
  std::string play(ByteSpan bytes, size_t step) {
    size_t used = 0;
    for (size_t end = 0; end < bytes.size() || client_.stalled();) {
      end = std::min(end + step, bytes.size());
      used += client_.feed(bytes.subspan(used, end - used));
      FUZZ_CHECK(used <= end);
    }
    FUZZ_CHECK(client_.frame_max() >= 4096);
    FUZZ_CHECK(client_.failure().empty() || client_.ended());
    FUZZ_CHECK(fuzz::is_one_line(client_.failure() + client_.blocked().value_or("")));
    for (ByteSpan out; !(out = client_.output()).empty(); client_.sent(out.size()))
      notes_ += as_text(out);
    return notes_ + client_.failure();
  }

 private:
  static constexpr uint64_t kKeptBytes = 100;

  void on_open() override {
    client_.call(method::QueueDeclare{.queue = "q"}, [](const Method& reply) {
      FUZZ_CHECK(std::holds_alternative<method::QueueDeclareOk>(reply));
    });
    client_.call(method::BasicConsume{.queue = "q"});
  }
  void on_channel_error(uint16_t, const std::string& text) override {
    FUZZ_CHECK(fuzz::is_one_line(text));
    notes_ += text;
  }
  /// Each message has to wait once.
  std::optional<uint64_t> admit(uint64_t) override {
    waited_ = !waited_;
    return waited_ ? std::nullopt : std::optional(kKeptBytes);
  }
  void on_delivery(links::MessagePtr message) override {
    on_return(*message);
    if (client_.has_room()) client_.publish(std::move(message), true);
  }
  void on_return(const links::Message& message) override {
    FUZZ_CHECK(client_.open() && !message.header.empty());
    FUZZ_CHECK(message.body.size() == std::min(message.body_bytes, kKeptBytes));
    notes_ += message.exchange + message.key + message.header + message.body;
  }
  void on_confirm(uint64_t number, bool, bool) override { notes_ += std::to_string(number); }
  void on_cancelled() override { client_.close(); }

  const LinkUri uri_ = *LinkUri::parse("amqp://user:password@host/vhost");
  AmqpClient client_{uri_, "fuzz", *this};
  std::string notes_;
  bool waited_ = false;
};

}  // namespace

/// What a link makes of a server's bytes does not depend on how they arrive, and its errors stay
/// text.
extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  const ByteSpan in = fuzz::input(data, size);
  FUZZ_CHECK(Recorder().play(in, size) == Recorder().play(in, 1 + size % 7));
  return 0;
}
