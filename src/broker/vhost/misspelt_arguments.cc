#include "broker/vhost/misspelt_arguments.h"

#include <algorithm>
#include <array>
#include <cctype>
#include <set>
#include <utility>

#include "broker/policy/queue_arguments.h"
#include "broker/vhost/declare.h"
#include "broker/wording.h"
#include "tarrymq/queue/setting_table.h"
#include "tarrymq/runtime/edit_distance.h"
#include "tarrymq/runtime/throttled_log.h"

namespace tarry {
namespace {

/// Removes the differences of case, of separators and of a missing "x-".
std::string in_usual_spelling(std::string_view argument) {
  std::string name;
  for (const char c : argument) {
    const auto byte = static_cast<unsigned char>(c);
    if (std::isalnum(byte))
      name += static_cast<char>(std::tolower(byte));
    else if (!name.empty() && name.back() != '-')
      name += '-';
  }
  if (name.ends_with('-')) name.pop_back();
  return name.starts_with('x') ? name : "x-" + name;
}

bool looks_like_retry_argument(std::string_view name) {
  constexpr size_t kMistakesMax = 3;
  if (name.starts_with("x-delayed-retry") || name.starts_with("x-delay-retry")) return true;
  // A name near any other argument may be a program's own, so it must not be refused.
  constexpr std::string_view kGuarded[] = {"min", "max", "multiplier", "jitter", "type", "max_age"};
  return std::ranges::any_of(kGuarded, [name](std::string_view setting) {
    const std::string_view known = find_setting(kRetryRows, setting)->argument;
    return name.size() <= known.size() + kMistakesMax &&
           known.size() <= name.size() + kMistakesMax && edit_distance(name, known) <= kMistakesMax;
  });
}

std::string_view nearest_retry_argument(std::string_view name) {
  // Other retry libraries use these words, whose spelling is closer to the wrong argument.
  constexpr std::pair<std::string_view, std::string_view> kSynonyms[] = {
      {"-factor", "x-delayed-retry-multiplier"}, {"-backoff", "x-delayed-retry-multiplier"},
      {"-age", "x-delayed-retry-max-age"},       {"-ttl", "x-delayed-retry-max-age"},
      {"-timeout", "x-delayed-retry-max-age"},   {"-cap", "x-delayed-retry-max"},
      {"-max-delay", "x-delayed-retry-max"},     {"-max-interval", "x-delayed-retry-max"},
      {"-delay", "x-delayed-retry-min"},         {"-interval", "x-delayed-retry-min"},
      {"-initial", "x-delayed-retry-min"},       {"-base", "x-delayed-retry-min"}};
  for (const auto& [ending, meant] : kSynonyms) {
    if (name.ends_with(ending)) return meant;
  }
  const auto mistakes = [name](const SettingKey& key) {
    const std::string_view known = key.argument;
    if (!known.starts_with("x-delayed-retry")) return SIZE_MAX;
    // An abbreviation such as "mult" counts as a single mistake.
    return name != known && known.starts_with(name) ? 1 : edit_distance(name, known);
  };
  return std::ranges::min(kRetryRows, {}, mistakes).argument;
}

bool asks_for_attempts(std::string_view name) {
  return std::ranges::any_of(std::array{"limit", "attempt", "retries", "count"},
                             [name](const char* word) { return name.find(word) != name.npos; });
}

/// `name` is the usual spelling of `argument` (flow-spec 1).
std::optional<std::string> flow_hint(std::string_view argument, std::string_view name) {
  const bool has_prefix = argument.starts_with("x-group-") || argument.starts_with("x-breaker-");
  constexpr size_t kNearBytesMax = 24;  // A longer name is far from all, and costly to compare.
  if (!has_prefix && name.size() > kNearBytesMax) return std::nullopt;
  const SettingKey nearest = std::ranges::min(kFlowRows, {}, [name](const SettingKey& key) {
    return *key.argument ? edit_distance(name, key.argument) : SIZE_MAX;
  });
  if (!has_prefix && edit_distance(name, nearest.argument) > 1) return std::nullopt;
  return "did you mean " + std::string(nearest.argument) + "?";
}

std::optional<std::string> feed_hint(std::string_view name) {
  constexpr size_t kMistakesMax = 2;
  for (const QueueArgument& row : queue_arguments()) {
    if ((row.has(QueueArgument::kFeed) || row.name == kStreamSource) &&
        name.size() <= row.name.size() + kMistakesMax &&
        name.size() + kMistakesMax >= row.name.size() &&
        edit_distance(name, row.name) <= kMistakesMax)
      return "did you mean " + std::string(row.name) + "?";
  }
  return std::nullopt;
}

std::optional<std::string> hint_for(std::string_view argument) {
  if (find_queue_argument(argument)) return std::nullopt;
  const std::string name = in_usual_spelling(argument);
  if (name == "x-dead-letter-queue")
    return "use x-dead-letter-exchange, or the dead_letter_queue of a retry rule or an override";
  if (name == "x-max-retries") return "did you mean x-delivery-limit?";
  if (looks_like_retry_argument(name))
    return "did you mean " + std::string(nearest_retry_argument(name)) + "?";
  if (!argument.starts_with('x') && !argument.starts_with('X')) return std::nullopt;
  if (auto hint = feed_hint(name)) return hint;
  return flow_hint(argument, name);
}

}  // namespace

std::vector<std::string> argument_hints(const FieldTable& arguments, bool gets_delays) {
  constexpr size_t kHintsMax = 5;
  std::vector<std::string> hints;
  if (!gets_delays && has_retry_type_alone(arguments)) {
    hints.emplace_back(
        "argument 'x-delayed-retry-type' turns no retries on; add x-delayed-retry-min, unless a "
        "policy, a retry rule or an override gives the delays");
  }
  for (const auto& [argument, value] : arguments.entries) {
    if (const auto hint = hint_for(argument))
      hints.push_back("argument '" + argument + "' is unknown and has no effect; " + *hint);
    if (hints.size() == kHintsMax) break;
  }
  return hints;
}

void log_argument_hints(const std::string& vhost, const std::string& queue,
                        const FieldTable& arguments) {
  thread_local ThrottledLog log("broker");
  for (const std::string& hint : argument_hints(arguments))
    log.warn(queue_named(queue, vhost) + ": " + hint, vhost);
}

std::optional<std::string> retry_misspelling(std::string_view argument) {
  if (find_queue_argument(argument)) return std::nullopt;
  const std::string name = in_usual_spelling(argument);
  if (!looks_like_retry_argument(name)) return std::nullopt;
  std::string hint = "unknown retry argument; did you mean ";
  hint.append(nearest_retry_argument(name)).append("?");
  if (asks_for_attempts(name)) hint += " The number of retries is set by x-delivery-limit.";
  return hint;
}

Result<void, PeerError> check_spelling(const std::string& vhost, const QueueDeclare& declare,
                                       const FieldTable& stored) {
  std::set<std::string_view> stored_names;
  for (const auto& [argument, value] : declare.arguments.entries) {
    const auto hint = retry_misspelling(argument);
    if (!hint) continue;
    if (stored_names.empty()) {
      for (const auto& entry : stored.entries) stored_names.insert(entry.first);
    }
    if (stored_names.contains(argument)) continue;
    return invalid_argument(argument, queue_named(declare.name, vhost), *hint);
  }
  return {};
}

}  // namespace tarry
