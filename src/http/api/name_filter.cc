#include "http/api/name_filter.h"

#include <absl/strings/ascii.h>

#include <algorithm>

namespace tarry::http {

Result<NameFilter, std::string> NameFilter::parse(const std::string& text, bool is_regex) {
  NameFilter filter;
  filter.text_ = text;
  if (!is_regex) return filter;
  auto pattern = Pattern::compile(text, Pattern::Source::request, Pattern::Case::ignored);
  if (!pattern) return pattern.error();
  filter.scan_.emplace(std::move(*pattern));
  return filter;
}

bool NameFilter::matches(std::string_view name) {
  if (scan_) return scan_->matches(name);
  return std::search(name.begin(), name.end(), text_.begin(), text_.end(), [](char a, char b) {
           return absl::ascii_tolower(a) == absl::ascii_tolower(b);
         }) != name.end();
}

std::optional<std::string> NameFilter::failure() const {
  if (!scan_ || !scan_->gave_up()) return std::nullopt;
  return PatternScan::too_slow(text_);
}

}  // namespace tarry::http
