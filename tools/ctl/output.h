#pragma once

#include <cstdint>
#include <nlohmann/json.hpp>
#include <optional>
#include <string>
#include <vector>

namespace ctl {

using Json = nlohmann::json;

enum class Format : uint8_t { table, json };

/// One value in a table's cell: text as it is, objects as compact JSON, null as "".
std::string cell(const Json& value);
/// The value at a dotted path (message_stats.publish_details.rate); null if it is not there.
Json at_path(const Json& object, const std::string& path);
/// Whether there is one, also null.
bool has_path(const Json& object, const std::string& path);
/// Returns the number in a field of an object, or 0 if there is none.
uint64_t number_at(const Json& object, const std::string& path);
/// Returns the text in a field of an object as it is, or "" if there is none.
std::string text_at(const Json& object, const std::string& path);
/// Returns the cell() of each value, with the separator between them.
std::string joined(const Json& values, const char* separator);
/// Returns whether a connection, an audit entry or the answer of whoami is that of a token's user.
inline bool is_by_token(const Json& object) { return text_at(object, "auth") == "oauth"; }
/// Returns words such as "1 queue" or "2 queues".
std::string counted(uint64_t count, const std::string& noun);
/// Returns a size such as "1.5 MB".
std::string in_units(uint64_t bytes);
int64_t now_ms();
/// Returns a past time for a list: "5m3s ago" on a terminal, the time in UTC elsewhere, "" for
/// null.
std::string time_text(const Json& past_ms);
/// Returns JSON in one line that is safe on a terminal.
std::string json_line(const Json& value);
/// Replaces the milliseconds in an object's own fields that end in "_at" with texts such as
/// 2026-01-31T12:00:00Z. Nested objects hold the users' data and stay as they are.
void spell_out_times(Json& object);
/// Prints these columns of the rows, as an array of JSON objects or as an aligned table. If
/// `line_width` is given, it cuts a table's longest texts to fit, but never a number, id or time.
void print_rows(const Json& rows, const std::vector<std::string>& columns, Format format, bool head,
                std::optional<size_t> line_width = std::nullopt);
/// Returns the lines of the table that print_rows() prints.
std::vector<std::string> table_lines(const Json& rows, const std::vector<std::string>& columns,
                                     bool head, std::optional<size_t> line_width);
/// Prints an object as JSON, or as one line for each field with dotted names and readable times.
void print_object(const Json& object, Format format);

/// Prints lines that arrive in pieces, in a form that is safe on a terminal.
class LinePrinter {
 public:
  explicit LinePrinter(bool is_json) : is_json_(is_json) {}
  /// Returns false if it cannot write.
  bool print(std::string_view bytes);

 private:
  const bool is_json_;
  std::string line_;  // the beginning of the next line
};

/// A bar on stderr, when that is a terminal: what is done of a whole, redrawn in place. Nothing
/// else.
class ProgressBar {
 public:
  explicit ProgressBar(const std::string& what);
  ~ProgressBar();  // takes the bar away
  void show(uint64_t done, uint64_t total, const std::string& note = "");

 private:
  const std::string what_;
  const bool visible_;
  int shown_percent_ = -1;
  std::string shown_note_;
};

}  // namespace ctl
