#include "tarrymq/amqp/shortened_header.h"

#include <algorithm>
#include <vector>

#include "amqp/append_be.h"
#include "tarrymq/amqp/origin_note.h"
#include "tarrymq/amqp/properties.h"
#include "tarrymq/amqp/spec_0_9_1.h"
#include "tarrymq/amqp/table_view.h"
#include "tarrymq/runtime/error_text.h"
#include "tarrymq/runtime/utf8.h"

namespace tarry {
namespace {

constexpr std::string_view kErrorHeader = "x-last-error", kHistoryHeader = "x-death",
                           kCountHeader = "x-delivery-count", kAcquiredHeader = "x-acquired-count",
                           kFirstDeathPrefix = "x-first-death-", kLastDeathPrefix = "x-last-death-";
/// Tells the client that the publisher's headers have changed. Its value is the original size.
constexpr std::string_view kShortenedMark = "x-tarry-shortened-from";
constexpr size_t kShortenedMarkBytes = 1 + kShortenedMark.size() + 1 + sizeof(int64_t);
/// A text keeps this many bytes for as long as something else can give way.
constexpr size_t kUsefulTextBytes = 256;

/// An entry of a header table. Its value is borrowed, and is shortened by narrowing the view.
struct HeaderEntry {
  explicit HeaderEntry(const FieldView& field)
      : name(field.name), value(as_text(field.value)), type(field.type) {}

  bool has_length() const { return type == 'S' || type == 'x' || type == 'A'; }
  /// The encoded size, if texts are cut to `text_bytes_max`.
  size_t size(size_t text_bytes_max = SIZE_MAX) const {
    if (dropped) return 0;
    const size_t value_bytes = type == 'S' ? std::min(value.size(), text_bytes_max) : value.size();
    return 1 + name.size() + 1 + (has_length() ? sizeof(uint32_t) : 0) + value_bytes;
  }
  void encode(std::string& out) const {
    if (dropped) return;
    out.push_back(static_cast<char>(name.size()));
    out.append(name).push_back(type);
    if (has_length()) append_be(out, static_cast<uint32_t>(value.size()));
    out.append(value);
  }

  std::string_view name, value;
  char type;
  bool dropped = false;
};
using HeaderEntries = std::vector<HeaderEntry*>;

size_t encoded_size(const HeaderEntries& entries, size_t text_bytes_max = SIZE_MAX) {
  size_t size = 0;
  for (const HeaderEntry* entry : entries) size += entry->size(text_bytes_max);
  return size;
}

bool is_set_by_broker(std::string_view name) {
  return name == kErrorHeader || name == kHistoryHeader || name == kCountHeader ||
         name == kAcquiredHeader || name == kAttemptsHeader || name == kReceiptHeader ||
         name == kLastAttemptHeader || name.starts_with(kFirstDeathPrefix) ||
         name.starts_with(kLastDeathPrefix);
}

/// Makes the headers that the broker sets fit into a number of bytes. Each step does nothing once
/// they fit.
class BrokerHeaders {
 public:
  void add(HeaderEntry& entry) { entries_.push_back(&entry); }
  size_t size() const { return encoded_size(entries_); }

  void fit_into(size_t room) {
    room_ = room;
    drop(kAttemptsHeader);
    cut_error_text(kUsefulTextBytes);
    drop_oldest_deaths();
    cut_error_text(1);
    drop(kErrorHeader);
    drop(kFirstDeathPrefix);
    drop(kLastDeathPrefix);
    reduce_newest_death();
    drop(kHistoryHeader);
    drop(kAcquiredHeader);
    drop(kCountHeader);
    drop(kLastAttemptHeader);
    drop(kReceiptHeader);
  }

 private:
  size_t excess() const { return std::max(size(), room_) - room_; }

  /// Returns the entry if it is there and the headers do not fit yet.
  HeaderEntry* to_shorten(std::string_view name, char type) const {
    const auto found = std::ranges::find(entries_, name, &HeaderEntry::name);
    return found != entries_.end() && (*found)->type == type && excess() > 0 ? *found : nullptr;
  }

  void drop(std::string_view prefix) {
    if (excess() == 0) return;
    for (HeaderEntry* entry : entries_) entry->dropped |= entry->name.starts_with(prefix);
  }

  void cut_error_text(size_t bytes_min) {
    HeaderEntry* error = to_shorten(kErrorHeader, 'S');
    if (!error) return;
    const size_t fitting = error->value.size() - std::min(excess(), error->value.size());
    error->value = shortened_error_ = shortened_error(error->value, std::max(fitting, bytes_min));
    error->dropped = error->value.empty();
  }

  /// The newest entry comes first, and it stays.
  void drop_oldest_deaths() {
    HeaderEntry* history = to_shorten(kHistoryHeader, 'A');
    if (!history) return;
    const ByteSpan all = as_bytes(history->value);
    const size_t fitting = all.size() - std::min(excess(), all.size());
    size_t kept = 0;
    ArrayReader deaths(all);
    for (FieldView death; deaths.next(death);) {
      const auto end = static_cast<size_t>(death.value.data() - all.data()) + death.value.size();
      if (kept > 0 && end > fitting) break;
      kept = end;
    }
    history->value = history->value.substr(0, kept);
  }

  /// Keeps the fields from which programs count attempts.
  void reduce_newest_death() {
    HeaderEntry* history = to_shorten(kHistoryHeader, 'A');
    FieldView death;
    if (!history || !ArrayReader(as_bytes(history->value)).next(death) || death.type != 'F') return;
    FieldTable kept;
    for (const char* name : {"count", "reason", "queue"}) {
      if (const auto field = find_field(death.value, name)) kept.set(name, field_value(*field));
    }
    reduced_history_.push_back('F');
    kept.encode(reduced_history_);
    history->value = reduced_history_;
  }

  HeaderEntries entries_;
  size_t room_ = 0;
  std::string reduced_history_, shortened_error_;
};

/// Drops the largest headers for as long as cutting texts would not be enough. Then it cuts the
/// longest texts to the greatest common length that fits.
void fit_publishers_headers(HeaderEntries entries, size_t room) {
  std::ranges::stable_sort(entries, {},
                           [](const HeaderEntry* entry) { return entry->size(kUsefulTextBytes); });
  for (size_t size = encoded_size(entries, kUsefulTextBytes); size > room; entries.pop_back()) {
    size -= entries.back()->size(kUsefulTextBytes);
    entries.back()->dropped = true;
  }
  size_t fitting = kUsefulTextBytes;
  for (size_t too_long = room + 1; fitting + 1 < too_long;) {
    const size_t middle = (fitting + too_long) / 2;
    (encoded_size(entries, middle) <= room ? fitting : too_long) = middle;
  }
  for (HeaderEntry* entry : entries) {
    if (entry->type == 'S') entry->value = utf8_prefix(entry->value, fitting);
  }
}

/// Appends the entries of `table`, in at most `room` bytes.
void append_shortened_entries(std::string& out, ByteSpan table, size_t room,
                              size_t original_bytes) {
  std::vector<HeaderEntry> entries;
  TableReader reader(table);
  for (FieldView field; reader.next(field);) entries.emplace_back(field);
  BrokerHeaders brokers;
  HeaderEntries publishers;
  for (HeaderEntry& entry : entries) {
    if (&entry == entries.data() && entry.name == kOriginNote) {
      // To drop it would give the message rights. An empty one always fits.
      entry.type = 'A';
      entry.value = {};
      room -= entry.size();
    } else if (is_set_by_broker(entry.name)) {
      brokers.add(entry);
    } else {
      publishers.push_back(&entry);
    }
  }

  const bool changes_publishers = encoded_size(publishers) > room;
  if (changes_publishers) {
    // They cannot stay whole anyway, so they also leave some room for the broker's headers.
    room -= kShortenedMarkBytes;
    for (HeaderEntry* entry : publishers) entry->dropped = entry->name == kShortenedMark;
    fit_publishers_headers(publishers, room - std::min(brokers.size(), room / 4));
  }
  brokers.fit_into(room - encoded_size(publishers));

  for (const HeaderEntry& entry : entries) entry.encode(out);
  if (!changes_publishers) return;
  out.push_back(static_cast<char>(kShortenedMark.size()));
  out.append(kShortenedMark).push_back('l');
  append_be(out, uint64_t{original_bytes});
}

}  // namespace

std::string shortened_header(ByteSpan header_payload, size_t bytes_max) {
  const std::string_view whole = as_text(header_payload);
  const auto view = PropertiesView::parse(header_payload);
  if (!view) {
    // The header was checked when it was published. If it is damaged, the body's size must do.
    std::string bare(whole.substr(0, kContentHeaderFixedBytes - sizeof(uint16_t)));
    append_be(bare, uint16_t{0});
    return bare;
  }
  const size_t other_bytes = whole.size() - view->headers.size() + sizeof(uint32_t);
  std::string entries;
  append_shortened_entries(entries, view->headers, bytes_max - other_bytes, whole.size());
  std::string out(whole.substr(0, view->headers_offset));
  append_be(out, static_cast<uint32_t>(entries.size()));
  out.append(entries).append(whole.substr(view->headers_offset + view->headers.size()));
  return out;
}

}  // namespace tarry
