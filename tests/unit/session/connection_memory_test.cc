#include "tarrymq/runtime/connection_memory.h"

#include "unit/session/harness.h"

namespace tarry::testing {
namespace {

struct ShortOfMemory : SessionTest {
  ShortOfMemory() { memory.set_limit(0); }
  ~ShortOfMemory() override { memory.set_limit(SIZE_MAX); }

  ConnectionMemory& memory = connection_memory;
  std::optional<MemoryClaim> others;

  void open_with_full(MemoryPool& share) {
    access.vhost->add("q");
    open_connection();
    open_channel();
    others.emplace(share).set(share.size());
  }
  std::string publish_frames(const std::string& body) {
    publish(1, "", "q", body);
    return std::exchange(input, {});
  }
  void feed(const std::string& bytes, size_t step) {
    for (size_t at = 0; at < bytes.size(); at += step) {
      input += bytes.substr(at, step);
      pump();
      ASSERT_LE(input.size(), 1024U);
    }
  }
};

TEST_F(ShortOfMemory, BodyFramesAreTakenInPiecesOfAnySize) {
  open_with_full(memory.input);
  std::string body;
  for (int i = 0; i < 800; ++i) body += std::to_string(i);
  const std::string one = publish_frames(body);
  for (const size_t step :
       {size_t{1}, size_t{1500}, one.size() - 2, one.size() - 1, one.size() + 1})
    feed(one + one, step);
  ASSERT_EQ(queue().published.size(), 10U);
  for (const auto& message : queue().published) EXPECT_EQ(message.body, body);
}

TEST_F(ShortOfMemory, ASplitFrameWithABadEndPublishesNothing) {
  open_with_full(memory.input);
  std::string bytes = publish_frames(std::string(3000, 'x'));
  bytes.back() = 0;
  feed(bytes, bytes.size() - 1);
  expect(0, method_id::connection_close);
  EXPECT_TRUE(queue().published.empty());
}

TEST_F(ShortOfMemory, ALargeIncompleteHeaderClosesTheConnection) {
  open_with_full(memory.input);
  frame(FrameType::header, 1, std::string(20'000, 'x'));
  input.pop_back();
  pump();
  EXPECT_TRUE(pipe.aborted);
}

TEST_F(ShortOfMemory, AnEmptyOutboundBufferIsGivenBack) {
  open_with_full(memory.output);
  consume();
  stuck = true;
  deliver(0, {std::string(50'000, 'd')});
  EXPECT_GT(memory.output.used(), memory.output.size() + 40'000);
  on_shard([&] { pipe.buffer.consume(pipe.buffer.unsent_bytes()); });
  EXPECT_EQ(memory.output.used(), memory.output.size());
}

}  // namespace
}  // namespace tarry::testing
