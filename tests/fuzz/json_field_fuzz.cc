#include <nlohmann/json.hpp>

#include "fuzz/fuzz_support.h"
#include "queue/core/json_field.h"
#include "tarrymq/runtime/value_range.h"
#include "tarrymq/runtime/whole_number.h"

namespace {

std::string field_of_tree(const nlohmann::json& value, std::span<const std::string> path) {
  if (path.empty()) {
    if (value.is_string()) return value.get<std::string>();
    return value.is_number_integer() ? value.dump() : "";
  }
  if (value.contains(path[0])) return field_of_tree(value[path[0]], path.subspan(1));
  const size_t index = tarry::whole_number<size_t>(path[0]).value_or(SIZE_MAX);
  if (!value.is_array() || index >= value.size()) return {};
  return field_of_tree(value[index], path.subspan(1));
}

}  // namespace

/// The first line is a path, and the rest is a body. A cut body gives the same field or none, and a
/// valid one gives what its parsed tree has.
extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  using namespace tarry;
  const std::string_view text(reinterpret_cast<const char*>(data), size);
  const auto path = parse_json_path(text.substr(0, text.find('\n')));
  if (path.empty()) return 0;
  const std::string_view body = text.substr(text.find('\n') + 1);
  const std::string field = json_field(body, path);
  const std::string of_half = json_field(body.substr(0, body.size() / 2), path);
  FUZZ_CHECK(of_half.empty() || of_half == field);
  const auto openings = std::ranges::count(body, '[') + std::ranges::count(body, '{');
  if (static_cast<size_t>(openings) > kJsonDepthMax) return 0;
  const auto tree = nlohmann::json::parse(body, nullptr, false);
  const std::string plain = tree.dump();  // It repeats no name.
  if (!tree.is_discarded() && plain.size() <= kJsonBytesMax)
    FUZZ_CHECK(json_field(plain, path) == field_of_tree(tree, path));
  return 0;
}
