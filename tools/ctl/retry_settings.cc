#include "ctl/retry_settings.h"

#include <algorithm>
#include <cstdio>
#include <iostream>

namespace ctl {
namespace {

constexpr std::pair<const char*, const char*> kFlowOptions[] = {
    {"group_by",
     "Where the key of a group comes from: header:NAME, routing-key, correlation-id, user-id, or "
     "queue for a single group"},
    {"group_order",
     "none, keep (one message of a group at a time, in order) or strict (a group also halts "
     "instead of dead-lettering)"},
    {"group_limit", "Maximum of unacknowledged deliveries of one group"},
    {"group_rate", "Rate of each group, such as 10/s, 300/15m or '1000/h burst 50'"},
    {"rate", "Rate of the whole queue, in the same form"},
    {"breaker_failures", "Open the breaker when this many different messages fail in a row"},
    {"breaker_probe_max", "Longest pause between probes, in ms or such as 10s"},
    {"breaker_hold_max", "How long an open breaker spares the messages, in ms or such as 1d"},
    {"isolate_suspects", "Deliver a message alone after it was lost with its consumer"}};

std::string in_seconds(int64_t ms) {
  char text[48];
  if (ms < 1000)
    std::snprintf(text, sizeof text, "%lld ms", static_cast<long long>(ms));
  else if (ms < 120'000)
    std::snprintf(text, sizeof text, "%.1f s", static_cast<double>(ms) / 1000);
  else
    std::snprintf(text, sizeof text, "%lld:%02lld:%02lld", static_cast<long long>(ms / 3'600'000),
                  static_cast<long long>(ms / 60'000 % 60), static_cast<long long>(ms / 1000 % 60));
  return text;
}

std::vector<std::string> setting_keys() {
  std::vector<std::string> keys = flow_keys();
  keys.insert(keys.begin(), {"delays", "jitter", "limit", "max", "max_age", "min", "multiplier",
                             "type", "dead_letter_queue", "apply-to"});
  return keys;
}

}  // namespace

void RetryOptions::add_to(CLI::App& command) {
  const auto add = [&command](const char* name, auto& value, const char* help) {
    return command.add_option(name, value, help)->check(not_empty());
  };
  add("--min", min, "First delay, in ms or such as 30s")->transform(duration_in(1));
  add("--multiplier", multiplier,
      "Growth of the delay: 1 is constant, 2 or more is exponential; without a multiplier it is "
      "linear");
  add("--delays", delays,
      "The delay of each retry, such as 1s,10s,1m,1h, instead of --min and --multiplier");
  add("--max", max, "Maximum length of one delay, in ms or such as 1h")->transform(duration_in(1));
  add("--limit", limit, "Maximum number of redeliveries");
  add("--jitter", jitter, "Random variation of each delay, in percent (0 to 100)");
  add("--max-age", max_age,
      "Dead-letter a rejected message that is older than this, in ms or such as 1d")
      ->transform(duration_in(1));
  add("--type", type,
      "Which returns are delayed: failed, returned or all; disabled gives no retries, and without "
      "a type rejections are delayed");
}

Json RetryOptions::given() const {
  Json settings = Json::object();
  for (const auto& [key, value] :
       {std::pair{"min", min}, std::pair{"multiplier", multiplier}, std::pair{"max", max},
        std::pair{"limit", limit}, std::pair{"jitter", jitter}, std::pair{"max_age", max_age}}) {
    if (value) settings[key] = *value;
  }
  if (delays) settings["delays"] = *delays;
  if (type) settings["type"] = *type;
  return settings;
}

void DeadLetterOptions::add_to(CLI::App& command) {
  command
      .add_option("--dead-letter-queue", queue,
                  "Keep dead letters in this durable queue, which is declared if it is missing. "
                  "It stays when you change other settings")
      ->check(not_empty());
  command.add_flag("--no-dead-letter-queue", none, "Stop using the present dead-letter queue");
}

void DeadLetterOptions::put(Json& body, const std::string& present) const {
  if (none && !queue.empty())
    throw Failure{kExitUsage, "give either --dead-letter-queue or --no-dead-letter-queue"};
  const std::string& name = queue.empty() ? present : queue;
  if (!none && !name.empty()) body["dead_letter_queue"] = name;
}

void add_value_option(CLI::App& command, const std::string& name, Json& body, const char* key,
                      const char* help) {
  const auto store = [&body, key](const std::string& text) {
    const Json value = json_or_text(text);
    body[key] = value.is_number() ? value : Json(text);
  };
  command.add_option_function<std::string>(name, store, help)->check(not_empty());
}

void add_switch_option(CLI::App& command, const std::string& name, Json& body, const char* key,
                       const char* help) {
  command.add_flag_function(
      name, [&body, key](int64_t count) { body[key] = count > 0; }, help);
}

void add_flow_options(CLI::App& command, Json& body) {
  for (const auto& [key, help] : kFlowOptions) {
    std::string name = std::string("--") + key;
    std::ranges::replace(name, '_', '-');
    (name == "--isolate-suspects" ? add_switch_option : add_value_option)(command, name, body, key,
                                                                          help);
  }
}

std::vector<std::string> flow_keys() {
  std::vector<std::string> keys;
  for (const auto& option : kFlowOptions) keys.emplace_back(option.first);
  return keys;
}

std::string settings_text(const Json& settings) {
  std::string text;
  for (const std::string& key : setting_keys()) {
    const Json value = at_path(settings, key);
    if (!value.is_null()) text += (text.empty() ? "" : " ") + key + "=" + cell(value);
  }
  return text.empty() ? "none" : text;
}

Json removed_settings(const Json& before, const Json& after) {
  Json removed = Json::object();
  for (const std::string& key : setting_keys()) {
    if (before.contains(key) && !after.contains(key)) removed[key] = before.at(key);
  }
  return removed;
}

Json preview_schedule(Session& session, const Json& settings) {
  Query query;
  for (const auto& [name, value] : settings.items()) query.emplace_back(name, cell(value));
  return session.client().get("/api/retry-preview", query);
}

void print_schedule(const Json& answer) {
  const std::vector<int64_t> delays = answer.value("schedule", Json::array());
  int64_t after = 0;
  for (size_t done = 0, equal = 0; done < delays.size(); done += equal) {
    const int64_t delay = delays[done];
    for (equal = 1; done + equal < delays.size() && delays[done + equal] == delay;) ++equal;
    after += delay * static_cast<int64_t>(equal);
    if (equal == 1)
      std::cout << "retry " << done + 1 << ": " << in_seconds(delay) << " later, ";
    else
      std::cout << "retries " << done + 1 << " to " << done + equal << ": each "
                << in_seconds(delay) << " later, until ";
    std::cout << in_seconds(after) << " after the first rejection\n";
  }
  if (answer.value("schedule_truncated", false)) std::cout << "... and so on\n";
  const Json most = answer.value("deliveries_max", Json());
  std::cout << "maximum deliveries: " << (most.is_null() ? "no limit" : cell(most))
            << ", total delay: " << in_seconds(answer.value("total_ms", int64_t{0})) << "\n";
}

}  // namespace ctl
