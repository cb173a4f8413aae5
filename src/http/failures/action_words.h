#pragma once

#include <string>
#include <vector>

#include "http/server/message.h"
#include "tarrymq/broker/management/failures.h"

// Tells the outcome of an action on messages, in words that fit a dry run too.
namespace tarry::http {

/// Makes a sentence of the text of an error.
std::string as_sentence(std::string text);
/// Tells what a dry run has found, or what the action has done.
void report_action(const std::string& vhost, const FailureOrder& order,
                   const FailureOutcome& outcome, Report& report);
/// Says what matches, what follows for it, and what is left.
std::string summary_of(const FailureOrder& order, const FailureOutcome& outcome);
/// Says what is left and why, in sentences that each follow a space.
std::string left_text(const FailureOrder& order, const FailureOutcome& outcome);
/// Tells of large bodies and of streams.
std::vector<std::string> unsearched_sentences(const Unsearched& unsearched);
/// Returns false if the action leaves, or may leave, a match that needed it.
bool is_complete(const FailureOrder& order, const FailureOutcome& outcome);

}  // namespace tarry::http
