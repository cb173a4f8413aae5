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

tarry::JsonField read_in_pieces(std::string_view body, std::span<const std::string> path,
                                size_t piece_bytes) {
  tarry::JsonField field(path);
  for (size_t at = 0; at < body.size(); at += piece_bytes) field.read(body.substr(at, piece_bytes));
  return field;
}

}  // namespace

/// The first line is a path, and the rest is a body. Its pieces make no difference, a cut body
/// gives the same field or none, and a valid one gives what its parsed tree has.
extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  using namespace tarry;
  const std::string_view text(reinterpret_cast<const char*>(data), size);
  const auto path = parse_json_path(text.substr(0, text.find('\n')));
  if (path.empty()) return 0;
  const std::string_view body = text.substr(text.find('\n') + 1);
  constexpr size_t kWhole = size_t{1} << 30, kDepthMax = 64, kTextBytesMax = size_t{64} << 10;
  const JsonField field = read_in_pieces(body, path, kWhole);
  for (size_t piece_bytes = 1; piece_bytes <= 3; ++piece_bytes) {
    const JsonField again = read_in_pieces(body, path, piece_bytes);
    FUZZ_CHECK(again.text() == field.text() && again.is_unreadable() == field.is_unreadable());
  }
  const JsonField half = read_in_pieces(body.substr(0, body.size() / 2), path, kWhole);
  FUZZ_CHECK(half.text().empty() || half.text() == field.text());
  const auto openings = std::ranges::count(body, '[') + std::ranges::count(body, '{');
  if (static_cast<size_t>(openings) > kDepthMax) return 0;
  const auto tree = nlohmann::json::parse(body, nullptr, false);
  const std::string plain = tree.dump();  // It repeats no name.
  if (!tree.is_discarded() && plain.size() <= kTextBytesMax)
    FUZZ_CHECK(read_in_pieces(plain, path, kWhole).text() == field_of_tree(tree, path));
  return 0;
}
