// Retry rules, which give retries to the queues whose names match a pattern. The command
// list_retry_rules is in list_commands.cc.
#include <iostream>

#include "ctl/command.h"
#include "ctl/retry_settings.h"
#include "ctl/terminal.h"

namespace ctl {
namespace {

struct RuleOptions {
  std::string name, pattern, apply_to = "queues";
  std::vector<std::string> except, off;
  DeadLetterOptions dead_letters;
  int64_t priority = 0;
  Json settings = Json::object();
  bool dry_run = false;
};

/// Prints a heading and one line for each entry of the list `key`, unless that list is empty. An
/// entry is a queue's name, or an object with the fields "queue" and `detail`.
void print_queue_section(const Json& rule, const char* key, const char* heading,
                         const char* detail = "") {
  const Json entries = at_path(rule, key);
  if (entries.empty()) return;
  std::cout << heading << " (" << entries.size() << "):\n";
  for (const Json& entry : entries) {
    if (entry.is_object())
      std::cout << "  " << cell(entry.at("queue")) << ": " << cell(entry.at(detail)) << "\n";
    else
      std::cout << "  " << cell(entry) << "\n";
  }
}

/// The broker counts these queues in the field `key`, and names only the first ones.
void print_counted_queues(const Json& rule, const std::string& key, const char* heading) {
  const uint64_t count = number_at(rule, key);
  if (count == 0) return;
  const Json& names = rule.at("queue_names_" + key);
  std::cout << heading << " (" << count << "):\n";
  for (const Json& name : names) std::cout << "  " << cell(name) << "\n";
  if (count > names.size()) std::cout << "  and " << count - names.size() << " more\n";
}

void print_notable_queues(const Json& rule) {
  print_queue_section(rule, "skipped", "skipped queues", "reason");
  print_counted_queues(
      rule, "asking_for_no_limit",
      "covered queues that asked for no delivery limit, whose retries may never end");
  print_counted_queues(rule, "dead_lettering_to_themselves",
                       "covered queues that are their own dead-letter target");
  print_counted_queues(rule, "with_own_dead_letter_exchange",
                       "queues whose own dead-letter exchange takes precedence");
}

bool gives_retries(const Json& rule) {
  return (rule.contains("min") || rule.contains("delays")) && at_path(rule, "type") != "disabled";
}

std::string removal_text(const Json& removed, const Json& rule, bool dry_run) {
  const bool ends_retries = gives_retries(removed) && !gives_retries(rule);
  return std::string(dry_run ? "this would remove" : "this has removed") +
         " from the rule: " + settings_text(removed) +
         (ends_retries ? "; without --min or --delays, it gives no retries any more" : "");
}

/// Prints the totals. They come last, so that long lists of names do not push them off the screen.
void print_rule_totals(const Json& rule, bool dry_run) {
  const uint64_t covered = number_at(rule, "queues");
  const uint64_t dropping = number_at(rule, "without_dead_letter_exchange");
  std::cout << "the rule " << (dry_run ? "would cover " : "covers ") << counted(covered, "queue")
            << (dry_run ? " and skip " : " and skips ") << at_path(rule, "skipped").size() << "\n";
  if (rule.contains("dead_letter_queue")) {
    std::cout << "dead letters " << (dry_run ? "would go" : "go") << " to queue '"
              << cell(rule.at("dead_letter_queue")) << "', at least once\n";
  }
  if (const Json removed = at_path(rule, "removed"); !removed.empty())
    std::cout << removal_text(removed, rule, dry_run) << "\n";
  if (covered == 0 || !gives_retries(rule)) return;
  std::cout << "covered queues without a dead-letter exchange: " << dropping;
  if (dropping > 0)
    std::cout << "; their messages " << (dry_run ? "would be" : "are") << " dropped at the limit";
  std::cout << "\n";
  if (const uint64_t unroutable = number_at(rule, "with_unroutable_dead_letters"); unroutable > 0)
    std::cout << "covered queues whose dead letters reach no queue: " << unroutable << "\n";
}

void say_what_protect_adds(const Json& preview) {
  if (const uint64_t count = number_at(preview, "completed_by_protect"))
    std::cout << "that schedule lacks what protect adds for " << counted(count, "queue")
              << ", such as its limit; tarrymqctl queue_settings QUEUE shows the result\n";
}

void print_rule_dry_run(const Json& rule) {
  if (gives_retries(rule)) print_schedule(rule);
  say_what_protect_adds(rule);
  std::cout << "a queue's own arguments and its override take precedence over this rule\n";
  print_queue_section(rule, "queue_names", "covered queues");
  print_queue_section(rule, "overruled", "matching queues for which another rule wins", "rule");
  print_notable_queues(rule);
  print_queue_section(rule, "queue_names_no_longer_covered",
                      "queues that the rule would no longer cover");
  print_queue_section(rule, "unroutable_dead_letters",
                      "covered queues whose dead letters reach no queue", "reason");
  print_queue_section(rule, "queue_names_without_dead_letter_exchange",
                      "covered queues without a dead-letter exchange");
  print_changes(rule);
  print_rule_totals(rule, true);
  std::cout << "this was a dry run, and nothing was changed\n";
}

void set_retry_rule(Session& session, const std::string& vhost, const RuleOptions& o) {
  Json body = o.settings;
  if (body.empty() && o.dead_letters.queue.empty())
    throw Failure{kExitUsage,
                  "retry_rule_set needs --min, --delays or a flow setting, or --dead-letter-queue"};
  body["pattern"] = o.pattern;
  body["priority"] = o.priority;
  if (o.apply_to != "queues") body["apply-to"] = o.apply_to;
  if (!o.except.empty()) body["except"] = o.except;
  const std::string at = path("retry-rules", vhost, o.name);
  const Answer present = session.client().try_call("GET", at);
  if (present.status != 200 && present.status != 404) session.client().fail("GET", at, present);
  const Json before = present.status == 200 ? present.json() : Json::object();
  o.dead_letters.put(body, text_at(before, "dead_letter_queue"));
  const Json removed = removed_settings(before, body);
  // Only a dry run tells which queues lose the rule that this one replaces.
  Json trial = body;
  trial["dry_run"] = true;
  const Json preview = put_settings(session, at, trial, {tarry::kRetryRows, tarry::kFlowRows});
  if (!o.dry_run) change_settings(session, "PUT", at, body);
  say_losses(session, preview, o.dry_run);
  const bool replaced = !o.dry_run && present.status == 200;
  Json rule = o.dry_run ? preview : session.client().get(at);
  if (session.format() == Format::json) {
    if (!removed.empty()) session.say(removal_text(removed, rule, o.dry_run));
    return print_object(rule, Format::json);
  }
  rule["removed"] = removed;
  if (o.dry_run) return print_rule_dry_run(rule);
  std::cout << (replaced ? "replaced" : "created") << " retry rule '" << printable(o.name)
            << "' in vhost '" << printable(vhost) << "'\n";
  if (gives_retries(rule)) print_schedule(preview_schedule(session, o.settings));
  say_what_protect_adds(preview);
  print_notable_queues(rule);
  print_queue_section(preview, "queue_names_no_longer_covered",
                      "queues that the rule no longer covers");
  print_rule_totals(rule, false);
  if (number_at(rule, "queues") == 0)
    std::cout << "--dry-run shows whether no queue matches yet or another rule wins\n";
}

void show_retry_rule(Session& session, const std::string& vhost, const RuleOptions& o) {
  const Json rule = session.client().get(path("retry-rules", vhost, o.name));
  if (session.format() == Format::json) return print_object(rule, Format::json);
  for (const char* key : {"name", "pattern", "priority"})
    std::cout << key << ": " << cell(rule.at(key)) << "\n";
  std::cout << "settings: " << settings_text(rule) << "\n";
  print_notable_queues(rule);
  print_rule_totals(rule, false);
}

void clear_retry_rule(Session& session, const std::string& vhost, const RuleOptions& o) {
  const std::string at = path("retry-rules", vhost, o.name);
  const std::string dead = text_at(session.client().try_get(at), "dead_letter_queue");
  const Json trial = session.client().call("DELETE", at + "?dry_run=true").json();
  if (!o.dry_run) change_settings(session, "DELETE", at, Json());
  say_losses(session, trial, o.dry_run);
  if (o.dry_run) print_changes(trial);
  if (o.dry_run) return session.say("this was a dry run, and nothing was changed");
  if (!dead.empty())
    session.say("no more dead letters go to queue '" + dead +
                "' by this rule; that queue and its messages stay");
}

void protect_queues(Session& session, const std::string& vhost, const RuleOptions& o) {
  Json body = o.settings;
  body.update({{"pattern", o.pattern}, {"off", o.off}, {"dry_run", o.dry_run}});
  if (!o.except.empty()) body["except"] = o.except;
  o.dead_letters.put(body, "");
  if (o.dead_letters.none) body["off"].push_back(tarry::kDeadLetterQueueKey);
  const Json answer =
      put_settings(session, path("protect", vhost), body, {tarry::kRetryRows, tarry::kFlowRows});
  if (session.format() == Format::json) return print_object(answer, Format::json);
  const auto print = [&](const char* key, const std::string& heading, const char* indent = "  ") {
    const Json lines = at_path(answer, key);
    if (!lines.empty()) std::cout << heading;
    for (const Json& line : lines) std::cout << (line == "" ? "" : indent) << cell(line) << "\n";
  };
  std::cout << (answer.at("created") == true   ? (o.dry_run ? "Would create" : "Created")
                : answer.at("changes").empty() ? "Nothing to change in"
                : o.dry_run                    ? "Would change"
                                               : "Changed")
            << " retry rule '" << cell(answer.at("name")) << "' in vhost '" << printable(vhost)
            << "'.\n";
  print("changes", "");
  print("coverage", o.dry_run ? "\nThe result would be:\n" : "\n", o.dry_run ? "  " : "");
  print("summary", "\nWhere the rule is in effect:\n");
  if (const std::string note = text_at(answer, "configuration_note"); !note.empty())
    std::cout << "\n" << printable(note) << "\n";
  print("configuration", "\n", "");  // Python cannot take an indented paste.
  print("failures", "\n", "");
  print("warnings", "\nWarnings:\n");
  if (o.dry_run) std::cout << "\nThis was a dry run, and nothing was changed.\n";
}

void add_except_option(CLI::App& command, std::vector<std::string>& names) {
  command.add_option("--except", names, "Leave out the queue with this name; may be repeated")
      ->allow_extra_args(false);
}

void add_protect_command(const Commands<RuleOptions>& commands) {
  RuleOptions& o = *commands.options;
  CLI::App* protect = commands.add("protect",
                                   "Protects queues against failures, outages and crashes "
                                   "with one retry rule; a second call changes only what it names",
                                   protect_queues);
  if (!protect) return;
  CLI::App& command = *protect;
  add_required(command, "pattern", o.pattern, "Regular expression that queue names must match")
      ->check(not_empty());
  const auto add = [&](const char* flag, const char* key, const char* help) {
    add_field(command, flag, o.settings, key, help)->check(not_empty());
  };
  add("--framework", "framework",
      "Use the values for this framework, such as celery, and print what to configure");
  add("--deadline", "job_deadline", "Retry a job that takes longer than this, such as 10m");
  command.add_option("--off", o.off, "Turn off breaker, suspects, deadline, groups or any setting")
      ->delimiter(',')
      ->allow_extra_args(false);
  command.add_flag("--dry-run", o.dry_run, "Say what would happen, and change nothing");
  add("--name", "name", "Name of the rule; by default it follows from the pattern");
  add("--priority", "priority", "By default above broader rules and below all others");
  add("--apply-to", "apply-to",
      "queues (the default), classic_queues, quorum_queues, or work_queues, which leaves out "
      "transient and auto-delete queues by their names");
  add_except_option(command, o.except);
  o.dead_letters.add_to(command);
  add_setting_options(command, tarry::kRetryRows, o.settings);
  add_setting_options(command, tarry::kFlowRows, o.settings);
  command.get_option("--job-deadline")->description("The same as --deadline");
  add_example(command,
              "  tarrymqctl protect '^celery$' --framework celery\n"
              "  tarrymqctl protect '^orders' --delays 1s,1m,1h --deadline 10m\n"
              "  tarrymqctl protect '^orders' --off deadline");
}

}  // namespace

void add_retry_rule_commands(CommandTree& app, Session& session) {
  add_protect_command({app, session, kRetryGroup});
  const Commands<RuleOptions> commands{app, session, kRetryGroup};
  const auto& o = commands.options;
  CLI::App* show = commands.add("retry_rule", "Shows a retry rule and how many queues it covers",
                                show_retry_rule);
  CLI::App* set = commands.add(
      "retry_rule_set",
      "Gives retries or flow settings to all present and future queues whose names match a pattern",
      set_retry_rule);
  CLI::App* clear = commands.add(
      "retry_rule_clear",
      "Removes a retry rule, but not its dead-letter queue; waiting messages still come "
      "back at their due time",
      clear_retry_rule);
  for (CLI::App* command : without_nulls({show, set, clear}))
    add_required(*command, "name", o->name, "Name of the rule")->check(not_empty());

  if (clear) {
    clear->add_flag("--dry-run", o->dry_run,
                    "Say which settings queues would lose, and remove nothing");
  }
  if (set) {
    add_required(*set, "pattern", o->pattern, "Regular expression that queue names must match");
    set->add_option("--apply-to", o->apply_to,
                    "queues (the default), work_queues, classic_queues or quorum_queues");
    add_except_option(*set, o->except);
    add_setting_options(*set, tarry::kRetryRows, o->settings);
    add_setting_options(*set, tarry::kFlowRows, o->settings);
    add_defaulted(*set, "--priority", o->priority,
                  "If several rules match, the one with the highest priority applies");
    o->dead_letters.add_to(*set);
    set->add_flag("--dry-run", o->dry_run,
                  "Name the queues that the rule would cover or skip, without setting it");
    add_example(
        *set,
        "  tarrymqctl retry_rule_set shop '^orders' --min 30s --max 1h --dry-run\n"
        "  tarrymqctl retry_rule_set shop '^orders' --min 30s --max 1h --dead-letter-queue failed\n"
        "  tarrymqctl retry_rule_set shop '^orders' --delays 1s,1m,1h --group-by header:order "
        "--group-order keep");
  }
}

}  // namespace ctl
