#pragma once

#include "tarrymq/broker/management.h"
#include "tarrymq/broker/management/preview.h"
#include "tarrymq/broker/protect_options.h"

namespace tarry {

/// A queue's name, and a reason or another name that belongs to it.
struct QueueNote {
  std::string queue, text;
  friend bool operator<(const QueueNote& a, const QueueNote& b) { return a.queue < b.queue; }
};

/// A rule and what it does at present.
struct RetryRuleState {
  RetryRuleInfo rule;
  uint64_t queues = 0;  // that take their settings from the rule
  uint64_t without_dead_letter_exchange = 0;
  uint64_t with_unroutable_dead_letters = 0;  // They have an exchange, but it leads to no queue.
  std::vector<QueueNote> skipped{};           // The text says why a setting has no effect.
  NamedQueues asking_for_no_limit{};          // with the delivery limit -1
  NamedQueues dead_lettering_to_themselves{};
  NamedQueues with_own_dead_letter_exchange{};  // They do not use the rule's dead-letter queue.
};

/// What a rule would do. Each list is sorted by the queues' names.
struct RetryRulePreview {
  RetryRuleState state;
  std::vector<std::string> queues{}, without_dead_letter_exchange{};
  std::vector<std::string> no_longer_covered{};  // The rule that is replaced covers these.
  std::vector<QueueNote> unroutable{};  // Their dead letters reach no queue. The text says why.
  std::vector<QueueNote> overruled{};   // The text names the rule that wins.
  NamedQueues completed_by_protect{};   // They get the retry settings that the rule lacks.
  SettingsPreview settings{};
};

/// What `protect` is asked for. Whatever is unset stays as it is, or is chosen for a new rule.
struct ProtectRequest {
  std::string vhost, name, pattern;
  ProtectOptions options{};
  std::optional<int64_t> priority{};
  std::optional<std::string> apply_to{};
  std::vector<std::string> except{};  // These are added to those of the rule.
};

/// The rule that `protect` would write, and its effect.
struct Protection {
  enum class Degree : uint8_t { none, partial, full };
  RetryRuleInfo rule;
  std::optional<RetryRuleInfo> before;
  std::vector<std::string> based_on;  // the broader rules whose values a new one has copied
  std::map<std::string, Degree> queues;
  std::map<std::string, NamedQueues> left_out, warnings;  // by the reason and by the sentence
  SettingsPreview settings;

  void warn(const std::string& queue, const std::string& sentence) {
    const bool fits = warnings.size() < NamedQueues::kNamesMax || warnings.contains(sentence);
    warnings[fits ? sentence : "A narrower pattern shows more warnings."].add(queue);
  }
};

/// An invalid rule is error 400, and a missing vhost or rule is 404.
class RetryRuleOperations {
 public:
  virtual ~RetryRuleOperations() = default;

  /// The vhost "" stands for all vhosts. This visits every queue, and find() and preview() visit
  /// those whose names begin as the pattern requires. A shard should not call them.
  virtual std::vector<RetryRuleState> list(const std::string& vhost) = 0;
  virtual std::optional<RetryRuleState> find(const std::string& vhost, const std::string& name) = 0;
  virtual Result<RetryRulePreview, PeerError> preview(const Login& login, RetryRuleInfo rule) = 0;
  /// Says what put() would take from queues. An invalid rule takes nothing.
  virtual SettingsPreview losses_by_put(RetryRuleInfo rule) = 0;
  virtual SettingsPreview preview_removal(const std::string& vhost, const std::string& name) = 0;
  /// Changes nothing, and visits every queue of the vhost.
  virtual Result<Protection, PeerError> plan_protection(const Login& login,
                                                        const ProtectRequest& request) = 0;
  /// Queues that are declared after the call see the change. The answer comes when it is durable
  /// and has reached all other queues. It is true if the rule is new. The user needs rights only
  /// for the dead-letter queue, which is declared if it is missing.
  virtual void put(const Login& login, RetryRuleInfo rule, Answer<bool> answer) = 0;
  virtual void remove(std::string vhost, std::string name, Answer<void> answer) = 0;
};

}  // namespace tarry
