#include "tarrymq/amqp/deduplication.h"

#include "tarrymq/amqp/table_view.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

constexpr int64_t kCacheSizeMax = 10'000'000;
constexpr uint64_t kSeenBytes = 144;  // of an entry without its value

}  // namespace

Result<std::optional<Deduplication>, ArgumentComplaint> deduplication_of(
    const FieldTable& arguments) {
  const FieldValue* on = arguments.find("x-message-deduplication");
  if (on && !on->boolean()) {
    return ArgumentComplaint{"x-message-deduplication",
                             "expected a boolean, got " + value_in_words(on)};
  }
  const bool wanted = on && *on->boolean();
  Deduplication out;
  for (const char* name : {"x-cache-size", "x-cache-ttl", "x-deduplication-header"}) {
    const FieldValue* value = arguments.find(name);
    if (!value) continue;
    if (!wanted) return ArgumentComplaint{name, "requires x-message-deduplication to be true"};
    if (name == std::string_view("x-deduplication-header")) {
      if (!value->text() || value->text()->empty() || value->text()->size() > 255) {
        return ArgumentComplaint{
            name, "expected a header name of 1 to 255 bytes, got " + value_in_words(value)};
      }
      out.header = *value->text();
      continue;
    }
    const bool is_size = name == std::string_view("x-cache-size");
    const int64_t number = value->integer().value_or(0);
    if (number < 1 || (is_size && number > kCacheSizeMax)) {
      std::string allowed = "expected an integer of at least 1";
      if (is_size) allowed += " and at most " + std::to_string(kCacheSizeMax);
      return ArgumentComplaint{name, allowed + ", got " + value_in_words(value)};
    }
    out.asks_for_cache = true;
    if (is_size)
      out.cache_size = static_cast<size_t>(number);
    else
      out.cache_ttl_ms = static_cast<uint64_t>(number);
  }
  if (!wanted) return std::optional<Deduplication>();
  return std::optional<Deduplication>(std::move(out));
}

std::optional<std::string> Deduplication::key_in(ByteSpan headers) const {
  const auto field = find_field(headers, header);
  if (!field) return std::nullopt;
  const std::string_view bytes = as_text(field->value);
  if (field->type == 'S' && !bytes.empty() && bytes.front() != '\0') return std::string(bytes);
  // Clients write a number in as few bytes as it needs, or always in eight.
  const auto number = field_integer(*field);
  std::string key{'\0', number ? 'i' : field->type};
  return number ? key.append(std::to_string(*number)) : key.append(bytes);
}

void Deduplicator::forget(const std::string& value) {
  const auto found = seen_.find(value);
  if (found != seen_.end()) erase(found->second);
}

void Deduplicator::erase(std::list<Seen>::iterator entry) {
  bytes_ -= kSeenBytes + entry->value.size();
  seen_.erase(entry->value);  // first: its key borrows from the entry
  by_age_.erase(entry);
}

/// Blocking publishers would not help here, because only a publish pushes an entry out.
void Deduplicator::make_room(uint64_t now_ms) {
  if (by_age_.size() >= settings_.cache_size) erase(by_age_.begin());
  for (claim_.set_roughly(bytes_); claim_.excessive(); claim_.set_roughly(bytes_)) {
    if (now_ms < by_age_.front().expires_ms && !std::exchange(warned_, true)) {
      log_for("broker")->warn(
          "a deduplication cache with x-cache-size {} is evicting its oldest values at {} entries, "
          "so duplicates of older messages are not detected; raise memory_limit_bytes to keep more",
          settings_.cache_size, by_age_.size());
    }
    erase(by_age_.begin());
  }
}

bool Deduplicator::seen_before(std::string value, ByteSpan headers, uint64_t now_ms) {
  if (auto found = seen_.find(value); found != seen_.end()) {
    if (now_ms < found->second->expires_ms) return true;
    erase(found->second);
  }
  std::optional<uint64_t> ttl_ms = settings_.cache_ttl_ms;
  if (const auto own = find_field(headers, "x-cache-ttl")) {
    if (const auto number = field_integer(*own); number && *number >= 0)
      ttl_ms = static_cast<uint64_t>(*number);
  }
  make_room(now_ms);
  bytes_ += kSeenBytes + value.size();
  const uint64_t expires_ms =
      ttl_ms && *ttl_ms < UINT64_MAX - now_ms ? now_ms + *ttl_ms : UINT64_MAX;
  by_age_.push_back({std::move(value), expires_ms});
  seen_.emplace(by_age_.back().value, std::prev(by_age_.end()));
  return false;
}

}  // namespace tarry
