#include "queue/jobs/message_match.h"

#include <algorithm>
#include <cctype>
#include <cstring>

#include "queue/failures/attempt_history.h"
#include "queue/flow/flow.h"
#include "tarrymq/amqp/origin_note.h"
#include "tarrymq/amqp/route.h"
#include "tarrymq/amqp/table_view.h"

namespace tarry {
namespace {

using Condition = std::optional<std::string>;

bool has_part(std::string_view text, std::string_view part) {
  return !text.empty() && ::memmem(text.data(), text.size(), part.data(), part.size()) != nullptr;
}

bool is_decimal(char c) { return c >= '0' && c <= '9'; }

bool is_equal(const Condition& wanted, std::optional<std::string_view> text) {
  return !wanted || text == *wanted;
}

bool is_within(const MessageFilter& filter, uint64_t attempts, uint64_t failed_ms) {
  return attempts >= filter.count_min.value_or(0) &&
         attempts <= filter.count_max.value_or(UINT64_MAX) &&
         (!filter.failed_before_ms || failed_ms < *filter.failed_before_ms) &&
         (!filter.failed_after_ms || failed_ms > *filter.failed_after_ms);
}

bool has_bounds(const MessageFilter& filter) {
  return filter.count_min || filter.count_max || filter.failed_before_ms || filter.failed_after_ms;
}

bool has_cause(const MessageFilter& filter, const std::string& id) {
  return filter.cause_ids.empty() || std::ranges::count(filter.cause_ids, id) > 0;
}

/// Integers and booleans are compared by their usual text.
std::optional<std::string> header_text(const FieldView& field) {
  if (field.type == 'S' || field.type == 'x') return std::string(as_text(field.value));
  if (field.type == 't') return field.value[0] == std::byte{0} ? "false" : "true";
  if (const auto number = field_integer(field)) return std::to_string(*number);
  return std::nullopt;
}

/// A match would let a reader work out the value.
bool is_hidden(std::string_view header) { return header == kBlindKeys || header == kOriginNote; }

bool has_header(const MessageFilter& filter, ByteSpan headers) {
  if (!filter.header) return true;
  const auto field = is_hidden(*filter.header) ? std::nullopt : find_field(headers, *filter.header);
  return field && (!filter.value || header_text(*field) == filter.value);
}

/// Returns true if a number of its own, and not the end of an id, is at this end of a text.
template <class Iterator>
bool begins_with_number(Iterator begin, Iterator end) {
  const auto other = std::find_if(begin, end, [](char c) { return !is_decimal(c); });
  return other != begin && (other == end || std::isalpha(static_cast<unsigned char>(*other)) == 0);
}

/// Works like has_part(), but whoever looks for order 4711 does not mean order 14711.
bool has_term(std::string_view text, std::string_view term) {
  for (size_t from = 0; from < text.size();) {
    const void* found = ::memmem(&text[from], text.size() - from, term.data(), term.size());
    if (!found) return false;
    const auto at = static_cast<size_t>(static_cast<const char*>(found) - text.data());
    const size_t end = at + term.size();
    if (!(at > 0 && is_decimal(text[at - 1]) && begins_with_number(term.begin(), term.end())) &&
        !(end < text.size() && is_decimal(text[end]) &&
          begins_with_number(term.rbegin(), term.rend())))
      return true;
    // No match begins within a number.
    for (from = at + 1; from < text.size() && is_decimal(text[from - 1]) &&
                        is_decimal(text[from]) && begins_with_number(term.begin(), term.end());)
      ++from;
  }
  return false;
}

/// Looks at the values of headers, but not at those of the broker, which would match any count.
bool value_has_term(const FieldView& field, std::string_view term, bool is_top = false) {
  if (field.type == 'S') return has_term(as_text(field.value), term);
  if (field.name == "x-death" || field.name == "x-delivery-count" || field.name == kAttemptsHeader)
    return false;
  FieldView inner;
  for (TableReader table(field.type == 'F' ? field.value : ByteSpan()); table.next(inner);) {
    if (!(is_top && is_hidden(inner.name)) && value_has_term(inner, term)) return true;
  }
  for (ArrayReader array(field.type == 'A' ? field.value : ByteSpan()); array.next(inner);) {
    if (value_has_term(inner, term)) return true;
  }
  return has_term(header_text(field).value_or(""), term);
}

bool has_id(const QueueContext& queue, const MessageFacts& facts, std::string_view term) {
  return std::ranges::count(term, '-') == 3 && MessageId::parse(term) == facts.id_in(queue.id);
}

bool mentions(const MessageFacts& facts, std::string_view term) {
  return has_term(as_text(facts.fetched.record.body.bytes()), term) ||
         has_term(facts.error, term) || has_term(facts.properties.message_id.value_or(""), term) ||
         has_term(facts.properties.correlation_id.value_or(""), term) ||
         has_term(facts.death.routing_key, term) ||
         value_has_term({{}, 'F', facts.properties.headers}, term, true);
}

/// A dead letter matches by the route that it has now, and by the one that it had before.
bool has_route(const MessageFilter& filter, const MessageFacts& facts) {
  if (!filter.exchange && !filter.routing_key) return true;
  const auto matches = [&](const auto& route) {
    return is_equal(filter.exchange, route.exchange) &&
           is_equal(filter.routing_key, route.routing_key);
  };
  return matches(split_route(facts.fetched.record.route)) ||
         (facts.has_died() && matches(facts.death));
}

bool has_group(const MessageFilter& filter, const QueueContext& queue, const MessageFacts& facts) {
  return !filter.group ||
         (queue.flow && queue.has_groups() && !filter.group->empty() &&
          queue.flow->key_of(facts.message(), facts.fetched.record) == filter.group);
}

/// A letter that has failed again in its dead-letter queue still belongs to the queue before it.
std::string_view owning_queue(const QueueContext& queue, const MessageFacts& facts) {
  const std::string& holder = queue.identity.name;
  if (facts.fault) return facts.death.queue;
  ArrayReader deaths(facts.is_credible ? deaths_in(facts.properties.headers) : ByteSpan());
  for (FieldView death; deaths.next(death);) {
    const auto name = death.type == 'F' ? find_field(death.value, "queue") : std::nullopt;
    if (name && name->type == 'S' && as_text(name->value) != holder) return as_text(name->value);
  }
  return holder;
}

bool is_readable(const MessageFilter& filter, const QueueContext& queue,
                 const MessageFacts& facts) {
  if (!filter.reader || filter.reader->may_read(owning_queue(queue, facts))) return true;
  filter.reader->was_refused = true;
  return false;
}

}  // namespace

bool entry_matches(const MessageFilter& filter, const DueEntry& entry) {
  return (!filter.halted || is_halted(entry) == *filter.halted) &&
         (!filter.due_before_ms || entry.due_ms < *filter.due_before_ms) &&
         (!filter.due_after_ms || (entry.due_ms > *filter.due_after_ms && !is_halted(entry))) &&
         (entry.planned || is_within(filter, entry.counter, delay_start_ms(entry)));
}

bool has_entry_conditions(const MessageFilter& filter) {
  return has_bounds(filter) || filter.halted.has_value() || filter.due_before_ms ||
         filter.due_after_ms;
}

bool is_spared_by_retry(const MessageFilter* filter, const DueEntry& entry) {
  return is_halted(entry) && entry.counter == 0 &&
         !(filter && (filter->halted.value_or(false) || !filter->ids.empty()));
}

bool id_matches(const MessageFilter& filter, QueueId queue, uint8_t lane,
                const Position& position) {
  return filter.ids.empty() ||
         std::ranges::binary_search(
             filter.ids, MessageId{queue.value, lane, position.segment, position.ordinal});
}

bool facts_match(const MessageFilter& filter, const QueueContext& queue, MessageFacts& facts) {
  const RecordView& record = facts.fetched.record;
  if (!filter.allows(facts.state) || !is_equal(filter.stored_in, queue.identity.name) ||
      !is_equal(filter.queue, facts.queue) || !is_equal(filter.reason, facts.reason) ||
      !is_equal(filter.message_id, facts.properties.message_id) ||
      !is_equal(filter.correlation_id, facts.properties.correlation_id) ||
      !has_header(filter, facts.properties.headers) || !has_route(filter, facts) ||
      !has_group(filter, queue, facts) || (filter.error && !has_part(facts.error, *filter.error)) ||
      (filter.body && !has_part(as_text(record.body.bytes()), *filter.body)) ||
      (filter.text && !mentions(facts, *filter.text) && !has_id(queue, facts, *filter.text)) ||
      (!filter.cause_ids.empty() && !has_cause(filter, facts.cause_id())))
    return false;
  if (!is_readable(filter, queue, facts)) return false;
  if (facts.state == MessageState::waiting || !has_bounds(filter)) return true;
  const uint64_t failed_ms = facts.failed_ms();
  return is_within(filter, filter.count_min || filter.count_max ? facts.failed_attempts() : 0,
                   failed_ms > 0 ? failed_ms : record.first_published_ms());
}

bool large_body_may_match(const MessageFilter& filter, const QueueContext& queue,
                          MessageFacts& facts) {
  if (!facts.fetched.record.body.in_file() || (!filter.body && !filter.text)) return false;
  MessageFilter rest = filter;
  rest.body = rest.text = std::nullopt;
  return facts_match(rest, queue, facts);
}

MessageMatcher::MessageMatcher(const QueueParts& parts, const MessageFilter& filter,
                               std::optional<WaitingAct> act)
    : parts_(parts),
      filter_(filter),
      act_(act),
      needs_content_(filter.header || filter.exchange || filter.routing_key || filter.message_id ||
                     filter.correlation_id || filter.group || filter.body || filter.text),
      facts_(parts.queue) {}

bool MessageMatcher::entry_decides() const {
  const std::string& name = parts_.queue.identity.name;
  // The age of a planned message is in its record.
  return parts_.waiting.planned_count() == 0 && !needs_content_ && !filter_.reader &&
         !filter_.error && !filter_.reason && filter_.cause_ids.empty() && filter_.ids.empty() &&
         filter_.allows(MessageState::waiting) && is_equal(filter_.queue, name) &&
         is_equal(filter_.stored_in, name);
}

Fetch MessageMatcher::match(Lane& lane, const SegmentView& segment, const Position& position,
                            MessageState state, bool with_record, bool alone) {
  const QueueContext& queue = parts_.queue;
  if (!id_matches(filter_, queue.id, lane.number, position)) return Fetch::none;
  if (is_in_companion(state) && !filter_.allows(state)) return Fetch::none;
  const bool waits = state == MessageState::waiting;
  const uint16_t label = segment.label(position.ordinal);
  if (label == CauseTable::kNoLetter && state == MessageState::dead) return Fetch::none;
  // Only a dead letter's label has the queue by which it is judged.
  with_record |= filter_.reader && state != MessageState::dead;
  const CauseCount* cause = label == 0 ? nullptr : parts_.jobs.causes().find(label);
  if (cause && !cause->id.empty() && state != MessageState::ready &&
      state != MessageState::planned && waits == cause->reason.empty()) {
    if (!has_cause(filter_, cause->id) || !is_equal(filter_.queue, cause->queue) ||
        !is_equal(filter_.reason, cause->reason))
      return Fetch::none;
    if (filter_.reader && state == MessageState::dead && !filter_.reader->may_read(cause->queue))
      return Fetch::none;
    origin_ = cause->queue;
    with_record |= act_ && cause->reason == kFaultReason;
    if (!with_record && !needs_content_ && !filter_.error && (waits || !has_bounds(filter_)) &&
        filter_.allows(state) && is_equal(filter_.stored_in, queue.identity.name))
      return Fetch::ok;
  }
  with_record |= needs_content_ || (state == MessageState::planned ? has_bounds(filter_) : !waits);
  Fetch fetch = facts_.load(lane, segment, position, with_record);
  if (fetch == Fetch::ok && waits && !filter_.cause_ids.empty() && facts_.error_line().empty())
    fetch = read_attempts(lane, position, facts_.attempts);
  if (fetch != Fetch::ok) return fetch;
  constexpr uint64_t kStepsOfOwnRead = 16;
  parts_.work.count_steps(alone ? kStepsOfOwnRead : 1, facts_.bytes());
  origin_ = facts_.queue;
  // A dead letter that a worker holds is unacknowledged too, for a search that asks only for that.
  if (state == MessageState::ready && facts_.state == MessageState::dead &&
      !filter_.allows(MessageState::ready) && !filter_.allows(MessageState::dead)) {
    facts_.state = MessageState::unacked;
    facts_.queue = queue.identity.name;
  }
  const bool in_state = state == MessageState::ready
                            ? !facts_.has_died() && !is_in_companion(facts_.state)
                            : facts_.state == state;
  if (!in_state) return Fetch::none;
  if (!facts_match(filter_, queue, facts_)) {
    large_bodies_ += large_body_may_match(filter_, queue, facts_) ? 1U : 0U;
    return Fetch::none;
  }
  const bool retries = act_ == WaitingAct::redeliver;
  const bool stays =
      (retries || act_ == WaitingAct::drop) && facts_.stays(names_faults(filter_), retries, left_);
  return stays ? Fetch::none : Fetch::ok;
}

RecordWalk::Next WaitingSieve::enter(const SegmentView& segment) {
  return segment.may_hold_waiting() ? RecordWalk::Next::record : RecordWalk::Next::segment;
}

RecordWalk::Next WaitingSieve::visit(Lane& lane, const SegmentView& segment,
                                     const Position& position, Standing standing) {
  const bool planned = standing == Standing::planned;
  if (standing != Standing::waiting && !planned) return RecordWalk::Next::record;
  const Fetch fetch = matcher_.match(
      lane, segment, position, planned ? MessageState::planned : MessageState::waiting, false);
  if (fetch == Fetch::ok) {
    std::vector<bool>& bits = found_->ordinals[{lane.number, position.segment}];
    if (position.ordinal >= bits.size()) bits.resize(segment.end());
    bits[position.ordinal] = true;
    ++left_;
    planned_ += planned;
  }
  return fetch == Fetch::pending ? RecordWalk::Next::wait : RecordWalk::Next::record;
}

bool WaitingSieve::has(const DueEntry& entry) const {
  const auto bits = found_->ordinals.find({entry.lane, entry.position.segment});
  const uint32_t ordinal = entry.position.ordinal;
  return bits != found_->ordinals.end() && ordinal < bits->second.size() && bits->second[ordinal];
}

bool WaitingSieve::take(const DueEntry& entry) {
  if (!has(entry)) return false;
  found_->ordinals[{entry.lane, entry.position.segment}][entry.position.ordinal] = false;
  --left_;
  return true;
}

}  // namespace tarry
