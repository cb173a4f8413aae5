// What people want to do, in the words that they search for.
#include <cctype>

#include "ctl/command.h"
#include "tarrymq/runtime/text.h"

namespace ctl {
namespace {

struct Task {
  const char* title;
  const char* command;  // empty if a program does it
  const char* page;
  const char* other_words;  // those that the title lacks
};

constexpr Task kTasks[] = {
    {"Retry failed jobs with exponential backoff",
     "protect '^orders$' --min 1s --multiplier 2 --limit 10", "docs/retries.md",
     "retries, back off, attempts, jitter, nack, reject, requeue, redelivery"},
    {"Give up on a failing job that is too old", "protect '^orders$' --max-age 1h",
     "docs/retries.md", "maximum age, max-age, older, expire, stale"},
    {"Leave a queue out of the retries", "protect '^shop' --except shop.audit", "docs/protect.md",
     "except, exclude"},
    {"Wait as long as Retry-After asks, or record an error text", "", "docs/retries.md",
     "429, 503, amq.retry"},
    {"Keep a poison message from crashing workers or blocking a queue", "protect '^orders$'",
     "docs/poison-messages.md",
     "bad input, invalid, malformed, parse, give up, suspects, crash loop"},
    {"Outlast an outage with a circuit breaker", "protect '^orders$' --breaker-failures 5",
     "docs/outages.md", "downstream, probe, broken worker, tenant"},
    {"Pause a queue for maintenance", "pause_queue orders --for 30m", "docs/outages.md",
     "suspend, resume"},
    {"Keep the order of messages for each key",
     "protect '^orders$' --group-by header:customer --group-order keep", "docs/ordering.md",
     "fifo, ordering, ordered, message groups, sequence"},
    {"Share workers fairly between tenants", "protect '^orders$' --group-by header:tenant",
     "docs/ordering.md", "fairness, fair queue, noisy neighbour, noisy neighbor, groups"},
    {"Limit the rate of deliveries", "protect '^orders$' --rate-limit 9/s", "docs/rate-limits.md",
     "rate limiting, ratelimit, throttle, throttling, 429, quota"},
    {"Limit how many jobs of one customer run at the same time",
     "protect '^orders$' --group-by header:customer --group-limit 2", "docs/ordering.md",
     "concurrency, concurrent, parallel"},
    {"Send a delayed message, and move or cancel it",
     "protect '^reminders$' --job-due-by header:eta --job-id-by message-id", "docs/delayed-jobs.md",
     "later, planned, scheduled, reminder, eta, snooze, postpone, lock"},
    {"Make publishing idempotent by discarding duplicates",
     "protect '^orders$' --job-id-by message-id --job-keep first --job-window 10m",
     "docs/deduplication.md",
     "deduplicate, deduplication, dedupe, idempotency, idempotence, unique"},
    {"Keep only the latest job with each id", "protect '^prices$' --job-id-by header:product",
     "docs/deduplication.md", "newest, replace, coalesce"},
    {"Debounce a job, so that it runs once after a burst",
     "protect '^indexing$' --job-id-by message-id --job-due-by header:eta --group-by message-id "
     "--group-limit 1",
     "docs/deduplication.md", "debouncing, digest"},
    {"Repeat a job with cron",
     "schedule_set nightly '30 2 * * *' --time-zone Europe/Berlin --queue reports",
     "docs/cron-jobs.md",
     "crontab, recurring, periodic, scheduled, nightly, daily, weekday, overlap"},
    {"Retry a job that hangs after a timeout", "protect '^orders$' --deadline 10m",
     "docs/timeouts.md", "deadline, hanging, stuck, time out, visibility timeout, extend"},
    {"See what is in a dead-letter queue (DLQ), and why", "list_failures", "docs/dead-letters.md",
     "dead letters, deadletter, dlx, failed, failures, errors"},
    {"Send dead letters back to their queue (redrive)",
     "retry_messages --queue orders --state dead --dry-run", "docs/dead-letters.md",
     "dead-letter queue, deadletter, dlq, replay, reprocess, resend, requeue"},
    {"Get back the jobs of a queue that was purged or deleted",
     "retry_messages --queue orders --state discarded --dry-run", "docs/dead-letters.md",
     "trash, undo, undelete, restore, recover"},
    {"Erase all jobs of a queue for good", "purge_queue reports --erase", "docs/on-call.md",
     "delete, drop, empty, remove, purge"},
    {"Erase a person's data", "erase_messages --header customer --value c42 --dry-run",
     "docs/on-call.md", "gdpr, privacy, forget, customer, personal"},
    {"Test failing jobs in CI without waiting", "protect '^orders$' --max 10ms --off breaker",
     "docs/testing.md", "testing, tests"},
    {"Use Celery, Spring, Symfony or another framework", "protect '^celery$' --framework celery",
     "docs/frameworks/README.md", "dramatiq, laravel, masstransit, nestjs, frameworks"},
    {"Start from a whole program", "", "docs/examples/README.md",
     "examples, python, node, java, go, golang, php, ruby"},
    {"Forward messages to another broker", "", "docs/links.md", "bridge, shovel, federation"},
    {"Call a webhook for each message", "", "docs/webhooks.md",
     "webhooks, http, callback, signature, sign"},
    {"Find out what happened last night", "timeline --since 12h", "docs/on-call.md",
     "incidents, on call, oncall, debug"},
    {"Find a job by an id or an order number, and read its history", "find 4711", "docs/on-call.md",
     "search, trace, attempts"},
    {"Get an alert in a chat or from Prometheus when a queue needs action", "", "docs/alerts.md",
     "alerts, alerting, alarm, notify, notifications, slack, chat, mute"},
    {"Monitor the broker with health checks and Prometheus metrics", "status", "docs/monitoring.md",
     "monitoring, grafana, readiness, liveness, keda, autoscaling"},
    {"Find out why publishers are blocked, or what fills the disk",
     "list_queues name disk_bytes --sort disk_bytes --reverse", "docs/troubleshooting.md",
     "troubleshooting, disk alarm, memory alarm, disk full, disk space, flow control"},
    {"Make a backup, or restore one by starting a broker on it",
     "backup /var/lib/tarrymq-backups/monday", "docs/backup.md",
     "back up, snapshot, disaster recovery, recover"},
    {"Restore one queue, or import exported messages", "import_messages orders.jsonl",
     "docs/backup.md", "export, save, copy, jsonl"},
    {"Move a vhost to another cluster with its waiting jobs", "", "docs/moving.md",
     "move_from, scale, grow, split, new machine"},
    {"Keep settings and definitions in git", "import_definitions definitions.json --dry-run",
     "docs/definitions-in-git.md", "gitops, configuration, terraform, export"},
    {"Upgrade or downgrade the broker", "", "docs/upgrading.md",
     "upgrading, update, rollback, roll back"},
    {"Give a service its own user and permissions", "", "docs/security.md",
     "security, acl, access, rights, login"},
    {"Encrypt connections with TLS", "", "docs/tls.md", "ssl, certificates, amqps, https"},
    {"Log in with OAuth tokens", "", "docs/oauth.md", "sso, oidc, jwt, keycloak, single sign-on"},
    {"Run a cluster for high availability", "", "docs/clustering.md",
     "ha, failover, replication, etcd, clustering"},
    {"Migrate from RabbitMQ or LavinMQ", "", "docs/migration.md", "migration, move"},
};

/// Returns the words in lower case, each after one blank.
std::string plain_words(std::string_view text) {
  std::string out;
  bool in_word = false;
  for (const char letter : tarry::in_lower_case(text)) {
    const bool belongs = std::isalnum(static_cast<unsigned char>(letter)) != 0 || letter == '_';
    if (belongs && !in_word) out += ' ';
    if (belongs) out += letter;
    in_word = belongs;
  }
  return out;
}

}  // namespace

std::string describe_tasks(std::string_view words) {
  constexpr size_t kStemLettersMin = 4;
  std::string wanted = plain_words(words);
  if (wanted.empty() && !words.empty()) return "";
  // A long word may be the beginning of another, but "ha" must not find "hanging".
  if (wanted.size() <= kStemLettersMin)
    wanted += ' ';
  else if (wanted.ends_with('s'))
    wanted.pop_back();
  std::string out;
  for (const Task& task : kTasks) {
    const std::string text = plain_words(std::string(task.title) + " " + task.other_words) + " ";
    if (text.find(wanted) == std::string::npos) continue;
    out += std::string(task.title) + ":\n";
    if (*task.command != '\0') out += std::string("  $ tarrymqctl ") + task.command + "\n";
    out += std::string("  See ") + task.page + " in the manual.\n";
  }
  return out;
}

}  // namespace ctl
