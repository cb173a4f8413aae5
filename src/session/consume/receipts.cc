#include "session/consume/receipts.h"

#include <algorithm>
#include <charconv>
#include <string>

#include "tarrymq/amqp/properties.h"
#include "tarrymq/runtime/random.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/whole_number.h"

namespace tarry {
namespace {

constexpr size_t kReceiptKeyBytes = 10;
constexpr size_t kReceiptAt = 1 + kReceiptHeader.size() + 1 + sizeof(uint32_t);
constexpr std::string_view kLastMark = ".last";

/// Writes the name and the type of a table's entry, and returns the place of its value.
char* put_entry_name(char* at, std::string_view name, char type) {
  *at = static_cast<char>(name.size());
  at = std::ranges::copy(name, at + 1).out;
  *at = type;
  return at + 1;
}

}  // namespace

std::optional<Receipt> Receipt::parse(std::string_view text) {
  const bool is_last = text.ends_with(kLastMark);
  if (is_last) text.remove_suffix(kLastMark.size());
  const size_t second_dot = text.rfind('.');
  if (text.find('.') != kReceiptKeyBytes || second_dot == kReceiptKeyBytes) return std::nullopt;
  const auto channel =
      whole_number<uint16_t>(text.substr(0, second_dot).substr(kReceiptKeyBytes + 1));
  const auto tag = whole_number<uint64_t>(text.substr(second_dot + 1));
  if (!channel || !tag) return std::nullopt;
  return Receipt{text.substr(0, kReceiptKeyBytes), *channel, *tag, is_last};
}

Receipts::Receipts(uint16_t channel) {
  put_entry_name(text_.data(), kReceiptHeader, 'S');
  const std::string start = random_name(kReceiptKeyBytes) + '.' + std::to_string(channel) + '.';
  std::ranges::copy(start, &text_[kReceiptAt]);
  size_ = tag_at_ = kReceiptAt + start.size();
}

bool Receipts::has_written(const Receipt& receipt) const {
  return receipt.key == std::string_view(&text_[kReceiptAt], kReceiptKeyBytes);
}

void Receipts::write(uint64_t tag, bool is_last) {
  char* end = std::to_chars(&text_[tag_at_], text_.data() + text_.size(), tag).ptr;
  if (is_last) end = std::ranges::copy(kLastMark, end).out;
  // The other three bytes of the length stay 0.
  text_[kReceiptAt - 1] = static_cast<char>(end - &text_[kReceiptAt]);
  if (is_last) {
    end = put_entry_name(end, kLastAttemptHeader, 't');
    *end++ = 1;
  }
  size_ = static_cast<size_t>(end - text_.data());
  next_tag_ = is_last ? 0 : tag + 1;
}

}  // namespace tarry
