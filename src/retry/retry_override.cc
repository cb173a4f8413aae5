#include "tarrymq/retry/retry_override.h"

#include <algorithm>

namespace tarry {
namespace {

uint64_t plus_saturating(uint64_t a, uint64_t b) { return b > UINT64_MAX - a ? UINT64_MAX : a + b; }
uint64_t times_saturating(uint64_t a, uint64_t b) {
  return a != 0 && b > UINT64_MAX / a ? UINT64_MAX : a * b;
}
/// What jitter leaves of a delay at the least.
uint64_t shortest_ms(const RetrySettings& settings, uint64_t delay_ms) {
  return std::max<uint64_t>(1, delay_ms - delay_ms * settings.jitter_percent / 100);
}

RetryType retry_type_named(std::string_view word) {
  if (word == "all") return RetryType::all;
  if (word == "failed") return RetryType::failed;
  return word == "returned" ? RetryType::returned : RetryType::rejections;
}

}  // namespace

Result<void, std::string> RetryKey::set(RetryOverride& out, const RetryValue& given) const {
  const auto* number = std::get_if<int64_t>(&given);
  if (number && *number >= min && *number <= max) {
    out.*value = static_cast<uint64_t>(*number);
    return {};
  }
  std::string text = "got " + (number ? std::to_string(*number) : std::get<std::string>(given));
  text += max == INT64_MAX
              ? ", expected an integer >= " + std::to_string(min)
              : ", expected an integer from " + std::to_string(min) + " to " + std::to_string(max);
  if (this == &kRetryLimitKey && number && *number == -1)
    text += "; retries need a limit, so give a large number instead of -1";
  return text.append(unit);
}

Result<void, std::string> set_retry_value(RetryOverride& out, std::string_view key,
                                          const RetryValue& value) {
  const auto known = std::find_if(kRetryKeys.begin(), kRetryKeys.end(),
                                  [&](const RetryKey& k) { return k.name == key; });
  if (known == kRetryKeys.end()) {
    return "unknown key '" + std::string(key) +
           "': expected min, multiplier, delays, max, limit, jitter, max_age, type or "
           "dead_letter_queue";
  }
  if (auto set = known->set(out, value); !set) return std::string(key) + ": " + set.error();
  return {};
}

Result<void, std::string> set_retry_delays(RetryOverride& out, std::string_view text) {
  auto delays = RetryDelays::parse(text);
  if (!delays) return delays.error();
  if (out.min_ms || out.multiplier) {
    return std::string("a list of delays takes the place of min and multiplier, so leave out ") +
           (out.min_ms ? "min" : "multiplier") + " or the list";
  }
  out.delays = std::move(*delays);
  return {};
}

Result<void, std::string> set_retry_type(RetryOverride& out, std::string_view word) {
  if (word != "disabled" && retry_type_named(word) == RetryType::rejections)
    return std::string("expected all, failed, returned or disabled");
  out.type = word;
  return {};
}

Result<void, std::string> set_dead_letter_queue(RetryOverride& out, std::string_view name) {
  if (name.empty() || name.size() > UINT8_MAX || name.starts_with("amq.") ||
      name.find_first_of("\r\n") != std::string_view::npos) {
    return std::string(kDeadLetterQueueKey) +
           ": expected a name of 1 to 255 bytes that has no line ends and does not begin with "
           "'amq.'";
  }
  out.dead_letter_queue = name;
  return {};
}

bool RetryOverride::needs_retries() const {
  return delays || type || std::ranges::any_of(kRetryKeys, [this](const RetryKey& key) {
           return (this->*key.value).has_value();
         });
}

RetryOverride with_fallback(RetryOverride settings, const RetryOverride& fallback) {
  if (!settings.has_first_delay()) settings.delays = fallback.delays;
  for (const RetryKey& key : kRetryKeys) {
    if (!(settings.*key.value)) settings.*key.value = fallback.*key.value;
  }
  if (!settings.type && !fallback.disables()) settings.type = fallback.type;
  if (settings.delays) settings.min_ms = settings.multiplier = std::nullopt;
  return settings;
}

RetrySettings with_override(RetrySettings declared, const RetryOverride& changes) {
  if (changes.has_first_delay()) declared.delays = changes.delays;
  if (changes.min_ms) declared.min_ms = *changes.min_ms;
  if (changes.multiplier) declared.multiplier = changes.multiplier;
  if (changes.max_ms) declared.max_ms = changes.max_ms;
  if (changes.jitter_percent)
    declared.jitter_percent = static_cast<uint8_t>(*changes.jitter_percent);
  if (changes.max_age_ms) declared.max_age_ms = changes.max_age_ms;
  if (changes.type) declared.type = retry_type_named(*changes.type);
  return declared;
}

RetrySchedule retry_schedule(const RetrySettings& settings, uint64_t limit) {
  RetrySchedule out;
  out.deliveries_max = plus_saturating(limit, 1);
  const uint64_t listed = std::min<uint64_t>(limit, kScheduleListMax);
  out.cut = listed < limit;
  uint64_t age_ms = 0;  // at the n-th rejection, at least
  for (uint64_t n = 1; n <= listed; ++n) {
    if (settings.max_age_ms && age_ms > *settings.max_age_ms) {
      out.deliveries_max = n;
      out.cut = false;
      return out;
    }
    const uint64_t delay_ms = retry_delay_ms(settings, n);
    age_ms = plus_saturating(age_ms, shortest_ms(settings, delay_ms));
    out.delays_ms.push_back(delay_ms);
    out.total_ms = plus_saturating(out.total_ms, out.delays_ms.back());
  }
  if (!out.cut) return out;
  // Behind the list: a linear schedule grows until its cap, the others have long become constant.
  const uint64_t cap = std::min(settings.max_ms.value_or(kDelayMsMax), kDelayMsMax);
  uint64_t constant_from = listed + 1;
  if (!settings.multiplier && !settings.delays) {
    const uint64_t growing =
        std::min(limit, cap / settings.min_ms);  // the last n with min * n <= cap
    if (growing > listed) {
      const uint64_t count = growing - listed;  // below 2^32, like each delay
      const uint64_t ends = settings.min_ms * (listed + 1) + settings.min_ms * growing;
      out.total_ms =
          plus_saturating(out.total_ms, count % 2 == 0 ? times_saturating(count / 2, ends)
                                                       : times_saturating(count, ends / 2));
      constant_from = growing + 1;
    }
  }
  if (constant_from <= limit) {
    const uint64_t each = retry_delay_ms(settings, limit);
    out.total_ms = plus_saturating(out.total_ms, times_saturating(each, limit - constant_from + 1));
  }
  return out;
}

}  // namespace tarry
