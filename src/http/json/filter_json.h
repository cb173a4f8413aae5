#pragma once

#include <optional>

#include "http/api/common.h"
#include "tarrymq/queue/message_filter.h"
#include "tarrymq/queue/waiting.h"
#include "tarrymq/runtime/duration.h"

namespace tarry::http {

inline constexpr const char* kNoCondition =
    "'filter' must be an object with at least one condition; to select all messages, use "
    "{\"all\": true}";

inline constexpr Field kFilterFields[] = {
    {"state", Field::words, kOptional,
     "waiting, planned, dead, dropped, dropped_only, discarded, ready, unacked or any"},
    {"cause id", Field::words},
    "queue stored_in error reason message_id correlation_id header value body text",
    "exchange routing_key group",
    {"attempt_min attempt_max", Field::integer},
    {"age_min age_max", Field::text, kOptional, "A duration such as 2h"},
    {"failed_before failed_after due_before due_after", Field::instant},
    {"halted", Field::flag}};
inline constexpr Field kFilter{"filter", Field::object, kOptional, kFilterFields};
/// The routes that cover several queues take one more key.
inline constexpr Field kWideFilterFields[] = {
    {"", Field::object, kOptional, kFilterFields},
    {"in_queue", Field::text, kOptional, "The queue in which it failed, or the one that holds it"}};
inline constexpr Field kDryRun{"dry_run", Field::flag};

/// Returns the action on failed messages that is the last segment of the path. The error is the
/// 404 for one that is not in `expected`, a list such as "retry, postpone or drop".
Result<WaitingAct, Response> read_action(const Request& request, const std::string& expected);
/// Words the audit entry of that action.
void word_action(AuditEvent& event, const Request& request, const Json& body, bool is_shown);

/// Returns the broker time from which a bounded dry run and its confirmed change both count, and
/// nothing for any other request.
std::optional<uint64_t> pin_time(Context& context, Request& request);
/// Fails the reader if the terms are no valid filter. Its durations count from `as_of_ms`, which is
/// in broker time, or else from the present.
MessageFilter filter_of_terms(Context& context, const FilterTerms& terms, BodyReader& reader,
                              std::optional<uint64_t> as_of_ms = {});
/// Also takes `in_queue`, which it returns as `queue`, and then sets `or_held`.
MessageFilter wide_filter_of_terms(Context& context, FilterTerms terms, BodyReader& reader,
                                   bool& or_held, std::optional<uint64_t> as_of_ms = {});
/// Returns the terms of the object `filter` in a body. A list gives one term for each value. With
/// `skips_unset`, null counts as absent, and so does "" for reason, queue and header.
FilterTerms filter_terms(BodyReader& reader, bool skips_unset, bool takes_unacked = false);
Json filter_json(const MessageFilter& filter, TimeOfDay day);
/// Reads `dry_run`. An action ignores its query and takes null for false, so this fails the reader
/// if either could have been meant to prevent the action or to narrow it.
bool read_dry_run(const Request& request, BodyReader& reader);
/// Adds a sentence about the queues that a list leaves out, so that "none" is not taken for a fact.
void note_unreadable(uint64_t queues, std::vector<std::string>& problems);
/// Reads `rate` as a number of messages a second.
std::optional<double> read_rate(BodyReader& reader);
/// Returns a field as the parsers of times take it, whether it is a number or a string.
std::string typed_text(const BodyReader& reader, const char* key);
/// Reads a number or a text. It fails the reader if the field is missing or wrong.
uint64_t read_duration_ms(BodyReader& reader, const char* key, const DurationRule& rule);
/// Does for an instant what query_number() does for a number.
bool query_instant(Context& context, const Request& request, const char* key, Towards towards,
                   std::optional<uint64_t>& out, std::string& error);

}  // namespace tarry::http
