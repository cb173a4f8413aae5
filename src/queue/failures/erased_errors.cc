#include <algorithm>

#include "tarrymq/queue/erasure.h"
#include "tarrymq/retry/cause.h"

namespace tarry {
namespace {

constexpr size_t kErasedCausesMax = 10'000, kErasedLinesMax = 2000, kErasedLineBytesMax = 1024;

void add_erased_cause(ErasedErrors& errors, const std::string& id) {
  if (errors.cause_ids.size() < kErasedCausesMax) errors.cause_ids.insert(id);
  errors.has_more_causes |= !errors.cause_ids.contains(id);
}

}  // namespace

void ErasedErrors::add(std::string_view error) {
  const std::string line = error_line(error);
  if (line.empty() || lines.contains(line)) return;
  add_erased_cause(*this, cause_id(cause_of_line(line)));
  if (lines.size() < kErasedLinesMax) lines.insert(line.substr(0, kErasedLineBytesMax));
}

void ErasedErrors::add(const ErasedErrors& more) {
  has_more_causes |= more.has_more_causes;
  for (const std::string& id : more.cause_ids) add_erased_cause(*this, id);
  for (const std::string& line : more.lines) {
    if (lines.size() < kErasedLinesMax) lines.insert(line);
  }
}

bool ErasedErrors::has_part_of(std::string_view text) const {
  return std::ranges::any_of(parts, [&](const std::string& part) { return text.contains(part); });
}

}  // namespace tarry
