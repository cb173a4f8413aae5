#pragma once

#include <string>
#include <vector>

#include "http/api/api.h"
#include "tarrymq/broker/management/retry_rules.h"

// The sentences in which `protect` says what its rule does.
namespace tarry::http::protect {

using Degree = Protection::Degree;
using Sentences = std::vector<std::string>;

std::string some_names(const NamedQueues& queues);
Sentences fate_of_a_failure(const RetryRuleInfo& rule, bool has_framework);
/// Compares the fields of two rules.
Sentences changes_between(const Json& before, const Json& after);
/// `seen` and `unseen` are the protected queues with and without a failure since the start.
Sentences failures_so_far(const NamedQueues& seen, const NamedQueues& unseen);
uint64_t limit_of(const RetryRuleInfo& rule);
/// Puts the rule's delivery limit in place of {limit}, and one more in place of {attempts}.
std::string with_limit(std::string_view recipe, const RetryRuleInfo& rule);
void put_coverage(Json& out, const Protection& plan);

}  // namespace tarry::http::protect
