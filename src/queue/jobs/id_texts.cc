// The text forms of the ids of messages, of a place in a list, and of a redrive's plan.
#include <fmt/core.h>

#include <algorithm>
#include <charconv>

#include "tarrymq/queue/failures.h"
#include "tarrymq/runtime/text.h"

namespace tarry {
namespace {

/// Removes a hexadecimal number and its separator from the front. Returns false if there is none.
template <class Number>
bool take_hex(std::string_view& text, char end, Number& out) {
  const size_t at = end == '\0' ? text.size() : text.find(end);
  if (at == 0 || at > text.size()) return false;
  const auto [rest, error] = std::from_chars(text.data(), text.data() + at, out, 16);
  if (error != std::errc{} || rest != text.data() + at) return false;
  text.remove_prefix(std::min(text.size(), at + 1));
  return true;
}

}  // namespace

std::string WaitingId::text() const {
  return fmt::format("{:x}-{:x}-{:x}-{:x}", due_ms, lane, segment, ordinal);
}

std::optional<WaitingId> WaitingId::parse(const std::string& text) {
  std::string_view rest = without_white_space(text);
  WaitingId id;
  if (!take_hex(rest, '-', id.due_ms) || !take_hex(rest, '-', id.lane) ||
      !take_hex(rest, '-', id.segment) || !take_hex(rest, '\0', id.ordinal)) {
    return std::nullopt;
  }
  return id;
}

std::string MessageId::text() const { return WaitingId{queue, lane, segment, ordinal}.text(); }

std::optional<MessageId> MessageId::parse(std::string_view text) {
  const auto id = WaitingId::parse(std::string(text));  // It has the same form.
  if (!id) return std::nullopt;
  return MessageId{id->due_ms, id->lane, id->segment, id->ordinal};
}

std::string MessageKey::text() const {
  return fmt::format("{:x}.{:x}.{}", static_cast<unsigned>(state), time_ms, id.text());
}

std::optional<MessageKey> MessageKey::parse(std::string_view text) {
  uint8_t state = 0;
  uint64_t time_ms = 0;
  if (!take_hex(text, '.', state) || !take_hex(text, '.', time_ms)) return std::nullopt;
  const auto id = MessageId::parse(text);
  if (!id || state > static_cast<uint8_t>(MessageState::discarded)) return std::nullopt;
  return MessageKey{static_cast<MessageState>(state), time_ms, *id};
}

std::string RedrivePlan::text() const {
  std::string out = fmt::format("{}{:x};", has_faults ? "0" : "", matched);
  for (const End& end : ends) {
    const auto append = [&](const Position& position) {
      out += fmt::format("{:x}-{:x}-{:x};", end.lane, position.segment, position.ordinal);
    };
    append(end.last);
    std::ranges::for_each(end.gaps, append);
  }
  return out;
}

std::optional<RedrivePlan> RedrivePlan::parse(const std::string& text) {
  std::string_view rest = text;
  RedrivePlan plan;
  if (!take_hex(rest, ';', plan.matched)) return std::nullopt;
  plan.has_faults = plan.matched > 0 && text.starts_with('0');
  while (!rest.empty()) {
    End end;
    if (!take_hex(rest, '-', end.lane) || !take_hex(rest, '-', end.last.segment) ||
        !take_hex(rest, ';', end.last.ordinal)) {
      return std::nullopt;
    }
    if (plan.ends.empty() || plan.ends.back().lane != end.lane) {
      plan.ends.push_back(end);
    } else {
      plan.ends.back().gaps.push_back(end.last);
    }
  }
  return plan;
}

}  // namespace tarry
