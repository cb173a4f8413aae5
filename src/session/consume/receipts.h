#pragma once

#include <array>
#include <cstdint>
#include <optional>
#include <string_view>

#include "tarrymq/runtime/bytes.h"

namespace tarry {

/// Names a delivery for a publish to amq.retry (retry-spec 57). Its text is KEY.CHANNEL.TAG, with
/// ".last" behind it on a last attempt. The random key tells the channel from all others, also from
/// those of earlier connections and of other nodes.
struct Receipt {
  std::string_view key;  // It borrows the text.
  uint16_t channel = 0;
  uint64_t tag = 0;
  bool is_last = false;

  static std::optional<Receipt> parse(std::string_view text);
};

/// Writes the receipts of one channel, which has it from its first delivery that needs one.
class Receipts {
 public:
  explicit Receipts(uint16_t channel);

  bool has_written(const Receipt& receipt) const;
  /// Returns the encoded headers for a delivery. They are valid until the next call.
  ByteSpan headers_for(uint64_t tag, bool is_last) {
    char& digit = text_[size_ - 1];
    if (tag != next_tag_ || digit == '9' || is_last) [[unlikely]] {
      write(tag, is_last);
    } else {
      ++digit;
      ++next_tag_;
    }
    return as_bytes(std::string_view(text_.data(), size_));
  }

 private:
  void write(uint64_t tag, bool is_last);

  std::array<char, 96> text_{};
  size_t tag_at_ = 0, size_ = 0;
  uint64_t next_tag_ = 0;  // It is 0 unless the text ends with the tag before this one.
};

}  // namespace tarry
