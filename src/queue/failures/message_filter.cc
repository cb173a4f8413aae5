#include "tarrymq/queue/message_filter.h"

#include <absl/strings/ascii.h>

#include <algorithm>
#include <array>

#include "tarrymq/queue/failures.h"
#include "tarrymq/queue/flow.h"
#include "tarrymq/retry/cause.h"
#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/whole_number.h"

namespace tarry {
namespace {

constexpr size_t kTermsMax = 1100, kFilterIdsMax = 1000, kTermBytesMax = 4096;

struct TextKey {
  std::string_view name;
  std::optional<std::string> MessageFilter::*field;
  bool may_be_empty = false;
};
constexpr auto kTextKeys = std::to_array<TextKey>({
    {"queue", &MessageFilter::queue},
    {"stored_in", &MessageFilter::stored_in},
    {"error", &MessageFilter::error},
    {"reason", &MessageFilter::reason},
    {"message_id", &MessageFilter::message_id},
    {"correlation_id", &MessageFilter::correlation_id},
    {"header", &MessageFilter::header},
    {"value", &MessageFilter::value, true},
    {"body", &MessageFilter::body},
    {"text", &MessageFilter::text},
    {"exchange", &MessageFilter::exchange, true},
    {"routing_key", &MessageFilter::routing_key, true},
    {"group", &MessageFilter::group},
});

struct NumberKey {
  std::string_view name;
  std::optional<uint64_t> MessageFilter::*field;
  enum class Kind : uint8_t { count, instant, age } kind;
};
constexpr auto kNumberKeys = std::to_array<NumberKey>({
    {"attempt_min", &MessageFilter::count_min, NumberKey::Kind::count},
    {"attempt_max", &MessageFilter::count_max, NumberKey::Kind::count},
    {"age_min", &MessageFilter::failed_before_ms, NumberKey::Kind::age},
    {"age_max", &MessageFilter::failed_after_ms, NumberKey::Kind::age},
    {"failed_before", &MessageFilter::failed_before_ms, NumberKey::Kind::instant},
    {"failed_after", &MessageFilter::failed_after_ms, NumberKey::Kind::instant},
    {"due_before", &MessageFilter::due_before_ms, NumberKey::Kind::instant},
    {"due_after", &MessageFilter::due_after_ms, NumberKey::Kind::instant},
});

// The functions that set a condition return what is wrong with its value, or "".

std::string set_number(MessageFilter& filter, const NumberKey& key, const std::string& text,
                       TimeOfDay day, uint64_t now_ms) {
  uint64_t number = whole_number<uint64_t>(text).value_or(UINT64_MAX);
  if (key.kind == NumberKey::Kind::age) {
    // A bare number could mean seconds or milliseconds, and the wrong guess would match more.
    const auto age_ms = parse_duration_ms(text, kAgeRule);
    if (!age_ms) return "must be " + duration_form(kAgeRule);
    number = day.to_broker_ms(now_ms - std::min(now_ms, *age_ms));
  } else if (key.kind == NumberKey::Kind::instant) {
    const bool is_due = key.name.starts_with("due_");
    const auto ms = parse_instant_ms(text, now_ms, is_due ? Towards::future : Towards::past);
    if (!ms) return "must be " + std::string(kInstantForm);
    number = day.to_broker_ms(*ms);
  } else if (number > INT64_MAX) {
    return "must be an integer that is not negative";
  }
  // Two keys may set the same bound, and both must hold.
  std::optional<uint64_t>& bound = filter.*key.field;
  const bool is_upper = &bound == &filter.count_max || &bound == &filter.failed_before_ms ||
                        &bound == &filter.due_before_ms;
  bound = is_upper ? std::min(number, bound.value_or(number)) : std::max(number, bound.value_or(0));
  return {};
}

std::string add_state(MessageFilter& filter, std::string_view text) {
  filter.any_state |= text == "any";
  if (text == "any") return {};
  if (text == "dropped_only") {
    filter.dropped_only = true;
    text = "dropped";
  }
  for (const auto state :
       {MessageState::waiting, MessageState::dead, MessageState::ready, MessageState::unacked,
        MessageState::dropped, MessageState::planned, MessageState::discarded}) {
    if (text != message_state_name(state)) continue;
    if (std::ranges::count(filter.states, state) == 0) filter.states.push_back(state);
    return {};
  }
  return "must be waiting, dead, dropped, dropped_only, discarded, planned, ready, unacked or any";
}

std::string unknown_key() {
  std::string text = "is not a key of a filter; valid keys: state, cause, id";
  for (const TextKey& key : kTextKeys) text.append(", ").append(key.name);
  for (const NumberKey& key : kNumberKeys) text.append(", ").append(key.name);
  return text + ", halted";
}

std::string set_term(MessageFilter& filter, const std::string& name, const std::string& value,
                     TimeOfDay day, uint64_t now_ms) {
  if (value.size() > kTermBytesMax) return "must have at most 4096 bytes";
  if (const auto* key = std::ranges::find(kTextKeys, name, &TextKey::name);
      key != kTextKeys.end()) {
    if (value.empty() && !key->may_be_empty) return "must not be empty";
    if ((name == "error" || name == "body" || name == "text") && without_white_space(value).empty())
      return "must have more than spaces";
    if (name == "group" && value.size() > kGroupKeyBytesMax) return "must have 1 to 255 bytes";
    return std::exchange(filter.*key->field, value) ? "may be given only once" : "";
  }
  if (const auto* key = std::ranges::find(kNumberKeys, name, &NumberKey::name);
      key != kNumberKeys.end())
    return set_number(filter, *key, value, day, now_ms);
  if (name == "state") return add_state(filter, value);
  if (name == "halted") {
    if (value != "true" && value != "false") return "must be true or false";
    return std::exchange(filter.halted, value == "true") ? "may be given only once" : "";
  }
  if (name == "cause") {
    const std::string lower = in_lower_case(value);
    const bool is_id =
        lower.size() == cause_id("").size() && std::ranges::all_of(lower, absl::ascii_isxdigit);
    filter.cause_ids.push_back(is_id ? lower : cause_id(value));
    return value.empty() ? "must not be empty" : "";
  }
  if (name != "id") return unknown_key();
  const auto id = MessageId::parse(value);
  if (!id)
    return "must be an id that the broker has listed; for an id of your own, use message_id or "
           "text";
  if (filter.ids.size() == kFilterIdsMax) return "may be given at most 1000 times";
  filter.ids.insert(std::ranges::upper_bound(filter.ids, *id), *id);
  return {};
}

}  // namespace

const char* message_state_name(MessageState state) {
  constexpr std::array kNames{"dead",    "ready",   "unacked", "moving",
                              "waiting", "dropped", "planned", "discarded"};
  return kNames.at(static_cast<size_t>(state));
}

uint64_t& MatchCounts::of(MessageState state) {
  return *std::array{&dead, &ready, &unacked, &ready, &waiting, &dropped, &planned, &discarded}.at(
      static_cast<size_t>(state));
}

MatchCounts& MatchCounts::operator+=(const MatchCounts& more) {
  for (const auto count : {&MatchCounts::dead, &MatchCounts::ready, &MatchCounts::waiting,
                           &MatchCounts::dropped, &MatchCounts::last_attempt, &MatchCounts::planned,
                           &MatchCounts::unacked, &MatchCounts::discarded})
    this->*count += more.*count;
  return *this;
}

bool MessageFilter::allows(MessageState state) const {
  if (state == MessageState::moving ||
      (state == MessageState::unacked && std::ranges::count(states, state) == 0))
    state = MessageState::ready;
  if (!is_in_companion(state) && (due_before_ms || due_after_ms || halted.value_or(false)))
    return false;
  if (any_state) return true;
  if (state == MessageState::discarded && states.size() == 1 && states[0] == MessageState::dropped)
    return !dropped_only;
  return states.empty() || std::ranges::find(states, state) != states.end();
}

bool MessageFilter::names(MessageState state) const {
  return allows(state) && (!ids.empty() || std::ranges::count(states, state) > 0);
}

Result<MessageFilter, std::string> MessageFilter::parse(const FilterTerms& terms, TimeOfDay day,
                                                        uint64_t now_ms) {
  if (terms.size() > kTermsMax)
    return "it has too many values; at most " + std::to_string(kFilterIdsMax) + " ids are allowed";
  MessageFilter filter;
  for (const auto& [name, value] : terms) {
    if (const std::string wrong = set_term(filter, name, value, day, now_ms); !wrong.empty())
      return "'" + name + "' " + wrong;
  }
  if (filter.value && !filter.header) return std::string("'value' requires 'header'");
  return filter;
}

bool MessageFilter::is_key(const std::string& name) {
  MessageFilter unused;
  return set_term(unused, name, "", {}, 0) != unknown_key();
}

FilterTerms MessageFilter::terms(TimeOfDay day) const {
  FilterTerms all;
  if (any_state) all.emplace_back("state", "any");
  for (const MessageState state : states) all.emplace_back("state", message_state_name(state));
  for (const std::string& id : cause_ids) all.emplace_back("cause", id);
  for (const MessageId& id : ids) all.emplace_back("id", id.text());
  for (const TextKey& key : kTextKeys) {
    if (const auto& given = this->*key.field) all.emplace_back(key.name, *given);
  }
  for (const NumberKey& key : kNumberKeys) {
    const auto& bound = this->*key.field;
    if (!bound || key.kind > NumberKey::Kind::instant) continue;
    const bool is_instant = key.kind == NumberKey::Kind::instant;
    all.emplace_back(key.name, std::to_string(is_instant ? day.from_broker_ms(*bound) : *bound));
  }
  if (halted) all.emplace_back("halted", *halted ? "true" : "false");
  return all;
}

}  // namespace tarry
