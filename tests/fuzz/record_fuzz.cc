#include <string>

#include "fuzz/fuzz_support.h"
#include "http/json/record_json.h"
#include "tarrymq/queue/message_record.h"

using namespace tarry;

/// The input is taken as a line of an export, and as a content header that another broker has sent.
extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  const ByteSpan input = fuzz::input(data, size);
  std::string rest;
  (void)take_record(input, rest);

  const auto message = http::read_exported({reinterpret_cast<const char*>(data), size}, 0);
  if (!message) {
    FUZZ_CHECK(!message.error().empty());
    return 0;
  }
  const size_t body_bytes = message->body.size();
  const std::string sent = with_record(as_bytes(message->header), message->record, body_bytes);
  if (sent.empty()) return 0;
  // The queue must find in the header the same record that the line had.
  const auto record = take_record(as_bytes(sent), rest);
  FUZZ_CHECK(record && with_record(as_bytes(rest), *record, body_bytes) == sent);
  return 0;
}
