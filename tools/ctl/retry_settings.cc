#include "ctl/retry_settings.h"

#include <algorithm>
#include <iostream>

#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/text.h"

namespace ctl {
namespace {

using tarry::kFlowRows, tarry::kRetryRows, tarry::SettingKey, tarry::SettingKeys;
using ValueType = tarry::ValueRange::Type;

std::string flag_of(const SettingKey& key) {
  // The flag --rate would not say whether it limits a queue, a group or a redrive.
  if (std::string_view(key.argument) == "x-rate-limit") return "--rate-limit";
  std::string flag = std::string("--") + key.name;
  std::ranges::replace(flag, '_', '-');
  return flag;
}

/// Calls the setting that the broker's reason is about by its flag, and also one that it requires.
Failure with_flags(Failure failure, std::initializer_list<SettingKeys> tables) {
  std::string& line = failure.line;
  for (const SettingKeys keys : tables) {
    for (const SettingKey& key : keys) {
      const std::string name = key.name;
      if (line.ends_with(" requires " + name))
        line.replace(line.size() - name.size(), name.size(), flag_of(key));
      size_t at = line.starts_with(name + ":") || line.starts_with(name + " is ") ? 0 : line.npos;
      for (const char* verb : {" requires ", " cannot "}) {
        if (const size_t comma = line.rfind(", " + name + verb); comma != line.npos) at = comma + 2;
      }
      if (at != line.npos) line.replace(at, name.size(), flag_of(key));
    }
  }
  return failure;
}

/// A value that cannot be read is left for the broker to refuse, unless it should be a number of a
/// schedule and is none.
Json value_of_option(const SettingKey& key, const std::string& text, bool is_of_schedule) {
  const auto value = key.values.read(text);
  if (value) return std::visit([](const auto& one) { return Json(one); }, *value);
  const Json given = json_or_text(text);
  if (!is_of_schedule || given.is_number_integer()) return given.is_number() ? given : Json(text);
  throw Failure{kExitUsage, flag_of(key) + ": " + value.error()};
}

std::vector<std::string> setting_keys() {
  std::vector<std::string> keys;
  for (const SettingKey& key : kRetryRows) {
    if (*key.argument) keys.emplace_back(key.name);
  }
  std::ranges::sort(keys);
  keys.insert(keys.end(), {tarry::kDeadLetterQueueKey, "apply-to", "except", "protects"});
  for (const SettingKey& key : kFlowRows) keys.emplace_back(key.name);
  keys.emplace_back("paused");  // of a group
  return keys;
}

}  // namespace

void DeadLetterOptions::add_to(CLI::App& command) {
  command
      .add_option("--dead-letter-queue", queue,
                  find_setting(kRetryRows, tarry::kDeadLetterQueueKey)->help +
                      std::string(". It stays when you change other settings"))
      ->check(not_empty());
  command.add_flag("--no-dead-letter-queue", none, "Stop using the present dead-letter queue");
}

void DeadLetterOptions::put(Json& body, const std::string& present) const {
  if (none && !queue.empty())
    throw Failure{kExitUsage, "give either --dead-letter-queue or --no-dead-letter-queue"};
  const std::string& name = queue.empty() ? present : queue;
  if (!none && !name.empty()) body["dead_letter_queue"] = name;
}

void add_switch_option(CLI::App& command, const std::string& name, Json& body, const char* key,
                       const char* help) {
  command.add_flag_function(
      name, [&body, key](int64_t count) { body[key] = count > 0; }, help);
}

void add_setting_options(CLI::App& command, SettingKeys keys, Json& body) {
  for (const SettingKey& key : keys) {
    const ValueType type = key.values.type;
    if (type == ValueType::boolean)
      add_switch_option(command, flag_of(key), body, key.name, key.help);
    if (type == ValueType::boolean || type == ValueType::queue_name) continue;
    const bool is_of_schedule = key.values.is_number() && keys.data() == kRetryRows.data();
    const auto store = [&body, &key, is_of_schedule](const std::string& text) {
      body[key.name] = value_of_option(key, text, is_of_schedule);
    };
    command.add_option_function<std::string>(flag_of(key), store, key.help)
        ->check(not_empty())
        ->type_name(!is_of_schedule              ? "TEXT"
                    : type == ValueType::integer ? "INT"
                                                 : "INT|TEXT");
  }
}

std::string setting_flags(SettingKeys keys) {
  std::string flags;
  for (const SettingKey& key : keys) tarry::add_listed(flags, flag_of(key));
  return flags;
}

void say_removed_messages(Session& session) {
  const std::string count = session.client().last_header("Tarry-Messages-Removed");
  if (!count.empty() && session.format() != Format::json)
    session.say("this has removed " + count + (count == "1" ? " message" : " messages"));
}

Json change_settings(Session& session, const char* method, const std::string& at, const Json& body,
                     Json* dry_run) {
  const std::string text = body.is_null() ? "" : json_line(body);
  const Json trial = session.quiet && !session.asks() ? Json() : session.dry_run(method, at, text);
  if (number_at(trial, "messages") > 0) session.confirm_dry_run(trial, at_path(trial, "risks"));
  if (dry_run != nullptr) *dry_run = trial;
  const Answer answer = session.client().try_call(method, at, text);
  if (answer.status == 412) {
    throw Failure{kExitRefused,
                  "nothing was changed, because the change would now do more than you confirmed; "
                  "repeat the command, with --yes if messages keep arriving"};
  }
  if (answer.status / 100 != 2) session.client().fail(method, at, answer);
  say_removed_messages(session);
  return answer.json();
}

Json put_settings(Session& session, const std::string& at, const Json& body,
                  std::initializer_list<SettingKeys> tables) {
  try {
    return at_path(body, "dry_run") == true ? session.client().send("PUT", at, body)
                                            : change_settings(session, "PUT", at, body);
  } catch (const Failure& failure) {
    throw with_flags(failure, tables);
  }
}

std::string rule_names(const Json& settings) {
  const bool is_policy = !at_path(settings, "policy").is_null();
  const std::string rule = text_at(settings, is_policy ? "policy.name" : "rule.name"),
                    below = text_at(settings, "protection");
  return printable((is_policy ? "policy '" : "'") + rule +
                   (below.empty() || below == rule ? "'" : "' over '" + below + "'"));
}

void say_lost_settings(Session& session) {
  if (const std::string lost = session.client().last_header("Tarry-Settings-Lost"); !lost.empty())
    session.warn("the queue has lost " + lost);
}

std::string value_text(const std::string& setting, const Json& value) {
  const SettingKey* key = find_setting(kRetryRows, setting);
  if (!key) key = find_setting(kFlowRows, setting);
  const bool is_time =
      key ? key->values.type == ValueType::duration
          : setting == "message-ttl" || setting == "expires" || setting == "consumer-timeout";
  if (is_time && value.is_number() && value > 0) return tarry::duration_text(value.get<uint64_t>());
  return value == "" ? "\"\"" : cell(value);
}

std::string source_text(const Json& setting) {
  std::string source = text_at(setting, "source");
  std::ranges::replace(source, '_', ' ');
  const std::string name = text_at(setting, "source_name");
  return name.empty() ? source : source + " '" + name + "'";
}

std::string queues_text(const Json& entry) {
  constexpr size_t kNamesShownMax = 10;
  Json names = entry.at("queue_names");
  if (names.size() > kNamesShownMax) names.erase(names.begin() + kNamesShownMax, names.end());
  const uint64_t count = number_at(entry, "queues");
  return counted(count, "queue") + ": " + cell(names) + (count > names.size() ? " and more" : "");
}

void say_losses(const Session& session, const Json& answer, bool dry_run) {
  for (const Json& loss : at_path(answer, "losses")) {
    session.warn(std::string(dry_run ? "this would take " : "this has taken ") +
                 text_at(loss, "settings") + " from " + queues_text(loss));
  }
}

void print_changes(const Json& answer) {
  for (const Json& change : at_path(answer, "changes")) {
    const std::string setting = text_at(change, "setting");
    const auto side = [&](const char* key) {
      return change.at(key).is_null() ? "none" : value_text(setting, change.at(key).at("value"));
    };
    std::cout << setting << " would be " << side("after") << " instead of " << side("before")
              << " for " << queues_text(change) << "\n";
  }
  if (at_path(answer, "changes_truncated") == true) std::cout << "there would be more changes\n";
  for (const Json& risk : at_path(answer, "risks")) std::cout << cell(risk) << "\n";
}

std::string settings_text(const Json& settings) {
  std::string text;
  for (const std::string& key : setting_keys()) {
    const Json value = at_path(settings, key);
    if (value.is_null()) continue;
    const bool is_flow = find_setting(kFlowRows, key) != nullptr;
    tarry::add_listed(text, key + "=" + (is_flow ? value_text(key, value) : cell(value)), " ");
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
  for (const SettingKey& key : kRetryRows) {
    if (settings.contains(key.name)) query.emplace_back(key.name, cell(settings.at(key.name)));
  }
  try {
    return session.client().get("/api/retry-preview", query);
  } catch (const Failure& failure) {
    throw with_flags(failure, {kRetryRows});
  }
}

void print_schedule(const Json& answer) {
  const std::vector<uint64_t> delays = answer.value("schedule", Json::array());
  const Json most = answer.value("deliveries_max", Json());
  constexpr size_t kEndlessShownMax = 10;
  const size_t shown = most.is_null() ? std::min(delays.size(), kEndlessShownMax) : delays.size();
  uint64_t after = 0;
  for (size_t done = 0, equal = 0; done < shown; done += equal) {
    const uint64_t delay = delays[done];
    for (equal = 1; done + equal < shown && delays[done + equal] == delay;) ++equal;
    after += delay * equal;
    if (equal == 1)
      std::cout << "retry " << done + 1 << ": " << tarry::duration_text(delay) << " later, ";
    else
      std::cout << "retries " << done + 1 << " to " << done + equal << ": each "
                << tarry::duration_text(delay) << " later, until ";
    std::cout << tarry::duration_text(after) << " after the first rejection\n";
  }
  if (answer.value("schedule_truncated", false)) std::cout << "... and so on\n";
  std::cout << "maximum deliveries: " << (most.is_null() ? "no limit" : cell(most));
  if (!most.is_null() || delays.empty())
    std::cout << ", total delay: " << tarry::duration_text(answer.value("total_ms", uint64_t{0}));
  std::cout << "\n";
}

}  // namespace ctl
