#include "ctl/retry_settings.h"

#include <cstdio>
#include <iostream>

namespace ctl {
namespace {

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

}  // namespace

void RetryOptions::add_to(CLI::App& command) {
  const auto add = [&command](const char* name, auto& value, const char* help) {
    command.add_option(name, value, help)->check(not_empty());
  };
  add("--min", min, "First delay in ms");
  add("--multiplier", multiplier,
      "Growth of the delay: 1 is constant, 2 or more is exponential; without a multiplier it is "
      "linear");
  add("--delays", delays,
      "The delay of each retry, such as 1s,10s,1m,1h, instead of --min and --multiplier");
  add("--max", max, "Maximum length of one delay in ms");
  add("--limit", limit, "Maximum number of redeliveries");
  add("--jitter", jitter, "Random variation of each delay, in percent (0 to 100)");
  add("--max-age", max_age, "Dead-letter a rejected message that is older than this many ms");
}

Json RetryOptions::given() const {
  Json settings = Json::object();
  for (const auto& [key, value] :
       {std::pair{"min", min}, std::pair{"multiplier", multiplier}, std::pair{"max", max},
        std::pair{"limit", limit}, std::pair{"jitter", jitter}, std::pair{"max_age", max_age}}) {
    if (value) settings[key] = *value;
  }
  if (delays) settings["delays"] = *delays;
  return settings;
}

std::string settings_text(const Json& settings) {
  std::string text;
  for (const char* key :
       {"delays", "jitter", "limit", "max", "max_age", "min", "multiplier", "type"}) {
    const Json value = at_path(settings, key);
    if (!value.is_null()) text += (text.empty() ? "" : " ") + std::string(key) + "=" + cell(value);
  }
  return text.empty() ? "none" : text;
}

void print_schedule(const Json& answer) {
  int64_t after = 0;
  int attempt = 0;
  for (const Json& delay : answer.value("schedule", Json::array())) {
    after += delay.get<int64_t>();
    std::cout << "retry " << ++attempt << ": " << in_seconds(delay.get<int64_t>()) << " later, "
              << in_seconds(after) << " after the first rejection\n";
  }
  if (answer.value("schedule_truncated", false)) std::cout << "... and so on\n";
  const Json most = answer.value("deliveries_max", Json());
  std::cout << "maximum deliveries: " << (most.is_null() ? "no limit" : cell(most))
            << ", total delay: " << in_seconds(answer.value("total_ms", int64_t{0})) << "\n";
}

}  // namespace ctl
