#include <string>

#include "fuzz/fuzz_support.h"
#include "io/http_answer.h"
#include "links/webhook.h"

namespace {
using namespace tarry;

/// Returns the answer if it is complete. The server's bytes arrive in pieces of `step`.
std::optional<HttpClient::Answer> read_answer(std::string_view bytes, size_t step) {
  constexpr size_t kBodyBytesMax = 500;
  HttpAnswerReader reader(kBodyBytesMax);
  for (size_t at = 0; at < bytes.size() && !reader.done(); at += step) {
    if (const std::string fault = reader.feed(bytes.substr(at, step)); !fault.empty()) {
      FUZZ_CHECK(fuzz::is_one_line(fault));
      return std::nullopt;
    }
  }
  FUZZ_CHECK(reader.done() || !reader.keeps_alive());
  reader.feed_end();
  if (!reader.done()) return std::nullopt;
  FUZZ_CHECK(reader.has_header());
  HttpClient::Answer answer = reader.take();
  FUZZ_CHECK(answer.status / 100 != 1 && answer.status < 1000);
  FUZZ_CHECK(answer.body.size() <= kBodyBytesMax);
  return answer;
}

}  // namespace

/// An answer is bounded, means the same however it arrives, and asks for a delay that a queue
/// takes.
extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  const std::string_view in = as_text(fuzz::input(data, size));
  const auto whole = read_answer(in, size), parts = read_answer(in, 1 + size % 7);
  if (!whole || !parts) return 0;
  FUZZ_CHECK(whole->status == parts->status && whole->body == parts->body);
  FUZZ_CHECK(whole->first_line == parts->first_line && whole->retry_after == parts->retry_after);
  const int64_t delay_ms = links::retry_after_ms(whole->retry_after, 1'800'000'000).value_or(0);
  FUZZ_CHECK(delay_ms >= 0 && delay_ms <= 86'400'000);
  LinkDefinition definition;
  definition.hidden_texts = {"/token"};
  const std::string text = links::answer_text(*whole, definition);
  FUZZ_CHECK(fuzz::is_one_line(text) && text.size() < 600);
  return 0;
}
