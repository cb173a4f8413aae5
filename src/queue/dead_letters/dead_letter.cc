#include "queue/dead_letters/dead_letter.h"

#include <algorithm>
#include <array>
#include <functional>
#include <limits>
#include <map>
#include <tuple>

#include "queue/failures/attempt_history.h"
#include "tarrymq/amqp/extended_header.h"
#include "tarrymq/amqp/origin_note.h"
#include "tarrymq/amqp/properties.h"
#include "tarrymq/amqp/route.h"
#include "tarrymq/amqp/table_writer.h"

namespace tarry {
namespace {

constexpr std::string_view kDeath = "x-death";

/// One element of x-death, read in place. To decode the whole history at every hop would take most
/// of the time that a chain of queues needs.
struct PastDeath {
  std::string_view queue, reason;
  int64_t count = 1;  // Old brokers wrote an entry without a count for each death.
  FieldView element;
};

/// Returns the entries that look as a broker writes them. Others pass through and are not counted.
std::vector<PastDeath> well_formed(ByteSpan history) {
  constexpr size_t kUsualEntryBytes = 100;
  std::vector<PastDeath> deaths;
  deaths.reserve(history.size() / kUsualEntryBytes);
  ArrayReader elements(history);
  for (FieldView element; elements.next(element);) {
    if (element.type != 'F') continue;
    std::optional<FieldView> count, queue, reason;
    TableReader fields(element.value);
    for (FieldView field; !(count && queue && reason) && fields.next(field);) {
      if (!count && field.name == "count") count = field;
      if (!queue && field.name == "queue") queue = field;
      if (!reason && field.name == "reason") reason = field;
    }
    const int64_t times = count ? field_integer(*count).value_or(-1) : 1;
    if (times < 0) continue;
    if (!queue || queue->type != 'S' || !reason || reason->type != 'S') continue;
    deaths.push_back({as_text(queue->value), as_text(reason->value), times, element});
  }
  return deaths;
}

int64_t sum_of_counts(int64_t a, int64_t b) {
  return a + std::min(b, std::numeric_limits<int64_t>::max() - a);
}

/// Compares hashes only, because this runs at every hop and a duplicate is rare.
bool may_have_duplicates(const std::vector<PastDeath>& past) {
  if (past.size() < 2) return false;
  const std::hash<std::string_view> hash;
  std::vector<size_t> hashes;
  hashes.reserve(past.size());
  for (const PastDeath& entry : past) hashes.push_back(hash(entry.queue) + entry.reason.size());
  std::ranges::sort(hashes);
  return std::ranges::adjacent_find(hashes) != hashes.end();
}

/// Returns `history` with one entry for each queue and reason. The newest entry of each stays, and
/// it gets the sum of the counts. All other elements are copied as they are.
std::string with_duplicates_merged(ByteSpan history, const std::vector<PastDeath>& past) {
  struct Group {
    size_t entries = 0;
    int64_t count = 0;
    bool written = false;
  };
  std::map<std::pair<std::string_view, std::string_view>, Group> groups;
  for (const PastDeath& entry : past) {
    Group& group = groups[{entry.queue, entry.reason}];
    ++group.entries;
    group.count = sum_of_counts(group.count, entry.count);
  }
  std::string merged;
  const std::byte* copied_to = history.data();
  for (const PastDeath& entry : past) {
    Group& group = groups[{entry.queue, entry.reason}];
    if (group.entries == 1) continue;
    const ByteSpan table = entry.element.value;
    merged.append(as_text(ByteSpan(copied_to, table.data() - 1)));  // up to the type letter
    copied_to = table.data() + table.size();
    if (group.written) continue;
    group.written = true;
    TableWriter newest(table);
    newest.set_number("count", group.count);
    newest.encode(merged += 'F');
  }
  merged.append(as_text(ByteSpan(copied_to, history.data() + history.size())));
  return merged;
}

/// Returns the encoded elements of a header, or none if it is no array.
ByteSpan elements_of(ByteSpan headers, std::string_view name) {
  const auto field = find_field(headers, name);
  return field && field->type == 'A' ? field->value : ByteSpan();
}

void append_keys(std::vector<std::string>& keys, ByteSpan headers, std::string_view name) {
  ArrayReader elements(elements_of(headers, name));
  for (FieldView key; elements.next(key);) {
    if (key.type == 'S') keys.emplace_back(as_text(key.value));
  }
}

/// The queues between this death and the last one that a consumer caused, newest first, of those
/// since the last publish by a client. Within an automatic stretch no {queue, reason} repeats (it
/// would have been cut off), so the n-th newest entry is the n-th newest death.
std::vector<std::string> cycle_queues(const Death& death, const std::vector<PastDeath>& past) {
  std::vector<std::string> queues;
  if (is_consumers_doing(death_reason_name(death.reason))) return queues;
  queues.reserve(past.size() + 1);
  queues.emplace_back(death.queue);
  for (const PastDeath& entry : past) {
    if (queues.size() > death.hops || is_consumers_doing(entry.reason)) break;
    queues.emplace_back(entry.queue);
  }
  return queues;
}

std::string encoded_keys(const std::vector<std::string>& keys) {
  std::string elements;
  for (const std::string& key : keys) {
    std::array<std::byte, 1 + sizeof(uint32_t)> head{std::byte{'S'}};
    store_be(&head[1], static_cast<uint32_t>(key.size()));
    elements.append(as_text(head)).append(key);
  }
  return elements;
}

/// Takes the entry of this queue and reason out of `history`, or makes one, and puts it in front
/// with one more count.
std::string add_death(ByteSpan history, const std::vector<PastDeath>& past, const Death& death,
                      std::string_view exchange, const std::vector<std::string>& keys,
                      const std::optional<std::string_view>& expiration) {
  const std::string_view reason = death_reason_name(death.reason);
  auto it = std::find_if(past.begin(), past.end(), [&](const PastDeath& entry) {
    return entry.queue == death.queue && entry.reason == reason;
  });
  TableWriter entry(it != past.end() ? it->element.value : ByteSpan());
  ByteSpan before = history, behind;
  std::string routing_keys;
  if (it != past.end()) {
    const auto at = static_cast<size_t>(it->element.value.data() - history.data());
    before = history.first(at - 1);  // without the entry's type letter
    behind = history.subspan(at + it->element.value.size());
    entry.set_number("count", sum_of_counts(it->count, 1));
    entry.set_number("time", death.time_s, 'T');
  } else {
    routing_keys = encoded_keys(keys);
    entry.set_number("count", 1);
    entry.set_text("reason", reason);
    entry.set_text("queue", death.queue);
    entry.set_number("time", death.time_s, 'T');
    entry.set_text("exchange", exchange);
    entry.set({"routing-keys", 'A', as_bytes(routing_keys)});
  }
  if (expiration) entry.set_text("original-expiration", *expiration);
  std::string elements = "F";
  entry.encode(elements);
  elements.append(as_text(before)).append(as_text(behind));
  return elements;
}

void set_first_and_last(TableWriter& headers, const Death& death, std::string_view exchange) {
  const std::string_view reason = death_reason_name(death.reason);
  if (!headers.has("x-first-death-reason")) {
    headers.set_text("x-first-death-reason", reason);
    headers.set_text("x-first-death-queue", death.queue);
    headers.set_text("x-first-death-exchange", exchange);
  }
  headers.set_text("x-last-death-reason", reason);
  headers.set_text("x-last-death-queue", death.queue);
  headers.set_text("x-last-death-exchange", exchange);
}

/// The headers borrow `attempts`, which comes from attempts_field().
void set_failures(TableWriter& headers, const Death& death, const std::string& attempts) {
  if (death.delivery_count > 0) headers.set_number("x-delivery-count", death.delivery_count);
  if (!death.last_error.empty()) headers.set_text("x-last-error", death.last_error);
  if (!attempts.empty()) headers.set({kAttemptsHeader, 'A', as_bytes(attempts)});
}

/// Returns true if dying changes nothing that the message has, and only adds headers.
bool only_gains_headers(const PropertiesView& view) {
  if (view.has_death || view.has_cc || view.has_bcc || view.has_delivery_count || view.expiration)
    return false;
  TableReader fields(view.headers);
  for (FieldView field; fields.next(field);) {
    if (field.name.starts_with("x-first-") || field.name.starts_with("x-last-") ||
        field.name == kAttemptsHeader || field.name == kOriginNote)
      return false;
  }
  return true;
}

/// Encodes the headers that such a message gains. They are mostly those of the letter before, so it
/// keeps their two parts until something that goes into them changes.
class GainedHeaders {
 public:
  /// The result is valid until the next call.
  ByteSpan entries_for(const Death& death) {
    const auto place = std::tuple(death.queue, as_text(death.route), death.reason, death.time_s);
    const auto failures = std::tuple(death.delivery_count, death.last_error, death.attempts);
    const bool same_place = place_bytes_ > 0 && place == place_;
    if (!same_place) {
      place_ = place;
      const auto [exchange, key] = split_route(death.route);
      const std::string deaths = add_death({}, {}, death, exchange, {std::string(key)}, {});
      TableWriter headers;
      headers.set({kDeath, 'A', as_bytes(deaths)});
      set_first_and_last(headers, death, exchange);
      replace_from(0, headers);
      place_bytes_ = entries_.size();
    }
    if (!same_place || failures != failures_) {
      failures_ = failures;
      const std::string attempts = attempts_field({}, death.attempts);
      TableWriter headers;
      set_failures(headers, death, attempts);
      replace_from(place_bytes_, headers);
    }
    return as_bytes(entries_);
  }

 private:
  void replace_from(size_t at, const TableWriter& headers) {
    headers.encode(entries_.erase(at));
    entries_.erase(at, sizeof(uint32_t));  // the length of the table
  }

  std::tuple<std::string, std::string, DeathReason, uint64_t> place_;
  std::tuple<uint64_t, std::string, std::string> failures_;
  std::string entries_;
  size_t place_bytes_ = 0;
};

}  // namespace

bool is_consumers_doing(std::string_view reason) {
  return reason == "rejected" || reason == "delivery_limit" || reason == "max_age";
}

Rewritten rewrite_dead_letter(const Death& death) {
  Rewritten out;
  out.hops = death.hops == UINT8_MAX ? UINT8_MAX : static_cast<uint8_t>(death.hops + 1);
  const auto [exchange, routing_key] = split_route(death.route);

  // Both were checked when the message came in; if its bytes are damaged all the same, it goes on
  // as it is.
  thread_local PropertiesView parsed;  // Making one costs as much as parsing.
  std::string fault;
  const auto* view = PropertiesView::parse_into(death.header, parsed, fault) ? &parsed : nullptr;
  const ByteSpan table = view ? view->headers : ByteSpan();
  ByteSpan history = view && view->has_death ? elements_of(table, kDeath) : ByteSpan();
  if (view) out.priority = view->priority;

  thread_local GainedHeaders gained;
  if (view && only_gains_headers(*view)) {
    ExtendedHeader(death.header, gained.entries_for(death)).write(out.header);
    out.routing_keys.emplace_back(death.new_routing_key.value_or(routing_key));
    out.cycle_queues = cycle_queues(death, {});
    out.has_delivery_count = death.delivery_count > 0;
    return out;
  }

  std::vector<std::string> keys{std::string(routing_key)};
  if (view && view->has_cc) append_keys(keys, table, "CC");

  std::vector<PastDeath> past = well_formed(history);
  std::string merged;
  if (may_have_duplicates(past)) {
    merged = with_duplicates_merged(history, past);
    history = as_bytes(merged);
    past = well_formed(history);
  }
  out.cycle_queues = cycle_queues(death, past);
  const std::string deaths =
      add_death(history, past, death, exchange, keys, view ? view->expiration : std::nullopt);
  const std::string attempts = death.attempts.empty() ? "" : attempts_field(table, death.attempts);
  TableWriter headers(table);
  headers.set({kDeath, 'A', as_bytes(deaths)});
  set_first_and_last(headers, death, exchange);
  set_failures(headers, death, attempts);
  out.has_delivery_count = headers.has("x-delivery-count");

  if (death.new_routing_key) {
    for (const char* name : {"CC", "BCC"}) headers.erase(name);
    out.routing_keys.emplace_back(*death.new_routing_key);
  } else {
    out.routing_keys = std::move(keys);
    if (view && view->has_bcc) append_keys(out.routing_keys, table, "BCC");
  }
  out.header =
      view ? without_expiration(death.header, *view, headers) : std::string(as_text(death.header));
  // Whatever its publisher has claimed, it now has an origin in which it has really died.
  if (has_origin_note(table))
    out.header = with_origin_note(as_bytes(out.header), std::array{std::string(death.queue)});
  return out;
}

}  // namespace tarry
