#include "ctl/output.h"

#include <absl/strings/str_join.h>
#include <unistd.h>

#include <algorithm>
#include <cstdio>
#include <ctime>

#include "ctl/terminal.h"
#include "tarrymq/runtime/duration.h"

namespace ctl {
namespace {

constexpr size_t kBarCells = 30;
constexpr size_t kColumnGap = 2;
constexpr size_t kNarrowestCutColumn = 4;

bool may_be_cut(const std::string& column, const Json& value) {
  return !value.is_number() && !value.is_boolean() && column != "id" && column != "cluster" &&
         !column.ends_with("_at");
}

/// Returns the widths that fit the columns into a line. Each starts at its minimum, and the room
/// that is left goes to the narrowest first, so that only the widest columns are cut.
std::vector<size_t> fitted_widths(const std::vector<size_t>& full, std::vector<size_t> widths,
                                  size_t line_width) {
  size_t used = 0;
  for (size_t i = 0; i < full.size(); ++i) {
    widths[i] = std::max(widths[i], std::min(full[i], kNarrowestCutColumn));
    used += widths[i] + (i == 0 ? 0 : kColumnGap);
  }
  for (size_t level = kNarrowestCutColumn; level < line_width && used < line_width; ++level) {
    for (size_t i = 0; i < full.size() && used < line_width; ++i) {
      if (widths[i] != level || full[i] == level) continue;
      ++widths[i];
      ++used;
    }
  }
  return widths;
}

const Json* find_path(const Json& object, const std::string& path) {
  if (const auto whole = object.find(path); whole != object.end()) return &*whole;
  const size_t dot = path.find('.');
  const auto found = object.find(path.substr(0, dot));
  return found == object.end() ? nullptr : find_path(*found, path.substr(dot + 1));
}

const Json& value_at(const Json& object, const std::string& path) {
  static const Json kNull;
  const Json* value = find_path(object, path);
  return value ? *value : kNull;
}

void write(const std::string& text) { std::fwrite(text.data(), 1, text.size(), stdout); }

void print_flat(const std::string& name, const Json& value) {
  if (value.is_object() && !value.empty()) {
    for (const auto& [key, inner] : value.items())
      print_flat(name.empty() ? key : name + "." + key, inner);
    return;
  }
  write(printable(name) + ": " + cell(value) + "\n");
}

}  // namespace

std::string cell(const Json& value) {
  if (value.is_null()) return "";
  if (value.is_string()) return printable(value.get_ref<const std::string&>());
  if (value.is_number_unsigned()) return std::to_string(value.get<uint64_t>());
  if (value.is_array() &&
      std::all_of(value.begin(), value.end(), [](const Json& v) { return v.is_string(); }))
    return joined(value, ",");
  if (value.is_number_float()) {
    char text[32];
    std::snprintf(text, sizeof text, "%.1f", value.get<double>());
    return text;
  }
  return printable(value.dump(-1, ' ', false, Json::error_handler_t::replace));
}

std::string joined(const Json& values, const char* separator) {
  return absl::StrJoin(values, separator,
                       [](std::string* out, const Json& one) { *out += cell(one); });
}

Json at_path(const Json& object, const std::string& path) { return value_at(object, path); }

bool has_path(const Json& object, const std::string& path) {
  return find_path(object, path) != nullptr;
}

uint64_t number_at(const Json& object, const std::string& path) {
  const Json& value = value_at(object, path);
  return value.is_number() ? value.get<uint64_t>() : 0;
}

std::string text_at(const Json& object, const std::string& path) {
  const Json& value = value_at(object, path);
  return value.is_string() ? value.get<std::string>() : "";
}

std::string counted(uint64_t count, const std::string& noun) {
  return std::to_string(count) + " " + noun + (count == 1 ? "" : "s");
}

std::string in_units(uint64_t bytes) {
  static constexpr const char* kUnits[] = {"B", "KB", "MB", "GB", "TB"};
  double value = static_cast<double>(bytes);
  size_t unit = 0;
  while (value >= 1000 && unit < 4) value /= 1000, ++unit;
  return fmt::format("{:.{}f} {}", value, unit == 0 ? 0 : 1, kUnits[unit]);
}

int64_t now_ms() { return int64_t{std::time(nullptr)} * 1000; }

std::string time_text(const Json& past_ms) {
  if (!past_ms.is_number()) return "";
  if (!output_columns()) return tarry::instant_text(past_ms);
  const auto age_ms =
      static_cast<uint64_t>(std::max<int64_t>(0, now_ms() - past_ms.get<int64_t>()));
  return tarry::rough_duration_text(age_ms - age_ms % 1000) + " ago";
}

std::string json_line(const Json& value) {
  return printable_json(value.dump(-1, ' ', false, Json::error_handler_t::replace));
}

bool LinePrinter::print(std::string_view bytes) {
  std::string out;
  for (size_t end = 0; (end = bytes.find('\n')) != std::string_view::npos; line_.clear()) {
    line_ += bytes.substr(0, end);
    bytes.remove_prefix(end + 1);
    if (line_.ends_with('\r')) line_.pop_back();
    (out += is_json_ ? printable_json(line_) : printable(line_)) += '\n';
  }
  line_ += bytes;
  return std::fwrite(out.data(), 1, out.size(), stdout) == out.size();
}

void spell_out_times(Json& object) {
  if (!object.is_object()) return;
  for (auto field = object.begin(); field != object.end(); ++field) {
    if (field.key().ends_with("_at") && field->is_number_integer())
      *field = tarry::instant_text(field->get<int64_t>());
  }
}

void print_rows(const Json& rows, const std::vector<std::string>& columns, Format format, bool head,
                std::optional<size_t> line_width) {
  if (format == Format::json) {
    Json out = Json::array();
    for (const Json& row : rows) {
      Json object = Json::object();
      for (const std::string& column : columns) object[column] = at_path(row, column);
      out.push_back(std::move(object));
    }
    return print_object(out, format);
  }
  for (const std::string& line : table_lines(rows, columns, head, line_width)) write(line + "\n");
}

std::vector<std::string> table_lines(const Json& rows, const std::vector<std::string>& columns,
                                     bool head, std::optional<size_t> line_width) {
  std::vector<std::vector<std::string>> table;
  std::vector<size_t> widths(columns.size(), 0), uncut_widths(columns.size(), 0);
  const auto add_line = [&](const auto& value_of) {
    std::vector<std::string>& line = table.emplace_back();
    line.reserve(columns.size());
    for (size_t i = 0; i < columns.size(); ++i) {
      const Json& value = value_of(columns[i]);
      const size_t width = display_width(line.emplace_back(cell(value)));
      widths[i] = std::max(widths[i], width);
      if (!may_be_cut(columns[i], value)) uncut_widths[i] = std::max(uncut_widths[i], width);
    }
  };
  if (head) add_line([](const std::string& column) { return Json(column); });
  for (const Json& row : rows)
    add_line([&row](const std::string& column) -> const Json& { return value_at(row, column); });
  if (line_width) widths = fitted_widths(widths, uncut_widths, *line_width);
  std::vector<std::string> lines;
  for (const auto& line : table) {
    std::string& out = lines.emplace_back();
    for (size_t i = 0; i < line.size(); ++i) {
      const std::string text = cut_to_width(line[i], widths[i]);
      out += text;
      const size_t room = widths[i] - std::min(widths[i], display_width(text));
      if (i + 1 < line.size()) out.append(room + kColumnGap, ' ');
    }
  }
  return lines;
}

void print_object(const Json& object, Format format) {
  if (format == Format::json)
    return write(printable_json(object.dump(2, ' ', false, Json::error_handler_t::replace)) + "\n");
  Json readable = object;
  spell_out_times(readable);
  print_flat("", readable);
}

ProgressBar::ProgressBar(const std::string& what)
    : what_(printable(what)), visible_(isatty(STDERR_FILENO) == 1) {}

ProgressBar::~ProgressBar() {
  if (visible_ && shown_percent_ >= 0) std::fprintf(stderr, "\r\033[K");
}

void ProgressBar::show(uint64_t done, uint64_t total, const std::string& note) {
  if (!visible_ || total == 0) return;
  const int percent = static_cast<int>(std::min<uint64_t>(100, done * 100 / total));
  if (percent == shown_percent_ && note == shown_note_) return;
  shown_percent_ = percent;
  shown_note_ = note;
  const size_t full = kBarCells * static_cast<size_t>(percent) / 100;
  const std::string bar = std::string(full, '#') + std::string(kBarCells - full, '.');
  std::fprintf(stderr, "\r\033[K%s [%s] %3d %% %s", what_.c_str(), bar.c_str(), percent,
               printable(note).c_str());
  std::fflush(stderr);
}

}  // namespace ctl
