#include "ctl/failures/import_file.h"

#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <charconv>
#include <cstring>
#include <deque>
#include <map>
#include <ranges>

#include "ctl/output.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/utf16.h"

namespace ctl {
namespace {

constexpr size_t kRequestLinesMax = 5000, kRequestBytesMax = 1 << 20, kReadBytes = 1 << 20;

struct ExportLine {
  uint32_t queue = 0;  // It numbers the vhosts, queues and lanes of the file.
  uint32_t bytes = 0;
  uint64_t position = 0, offset = 0, number = 0;
};

using ExportLines = std::ranges::subrange<std::deque<ExportLine>::const_iterator>;

[[noreturn]] void fail_for_file(const std::string& what) {
  throw Failure{kExitUsage, what + ": " + std::strerror(errno)};
}

std::string read_part(std::FILE* file, uint64_t offset, size_t bytes) {
  std::string text(bytes, '\0');
  const ssize_t read = ::pread(fileno(file), text.data(), bytes, static_cast<off_t>(offset));
  if (read < 0) fail_for_file("cannot read the export");
  text.resize(static_cast<size_t>(read));
  return text;
}

/// Calls `take` with each line and its offset.
void for_each_line(std::FILE* file, const std::function<void(std::string_view, uint64_t)>& take) {
  std::string text;
  uint64_t offset = 0;  // of `text`
  for (std::string more; !(more = read_part(file, offset + text.size(), kReadBytes)).empty();) {
    size_t from = 0, end = text.size();
    text += more;
    for (; (end = text.find('\n', end)) != std::string::npos; from = ++end)
      take(std::string_view(text).substr(from, end - from), offset + from);
    text.erase(0, from);
    offset += from;
  }
  take(text, offset);
}

/// Removes the string literal at the start of `text`, and returns it with its quotes.
std::string_view take_literal(std::string_view& text) {
  size_t end = 0;
  while ((end = text.find('"', end + 1)) != std::string_view::npos) {
    const size_t backslashes = end - 1 - text.find_last_not_of('\\', end - 1);
    if (backslashes % 2 == 0) break;
  }
  const std::string_view literal = text.substr(0, std::min(end, text.size() - 1) + 1);
  text.remove_prefix(literal.size());
  return literal;
}

/// Returns "" for a literal that is not valid.
std::string text_of_literal(std::string_view literal) {
  const auto is_plain = [](unsigned char c) { return c >= ' ' && c <= '~' && c != '\\'; };
  if (literal.size() >= 2 && literal.ends_with('"') && std::ranges::all_of(literal, is_plain))
    return std::string(literal.substr(1, literal.size() - 2));
  const Json text = Json::parse(std::string(literal), nullptr, false);
  return text.is_string() ? text.get<std::string>() : "";
}

struct LineHead {
  std::string id, vhost;
};

/// Finds only what the order needs, and skips the rest without a check, which is many times faster
/// than to parse it. The broker says what is wrong with a line.
LineHead head_of(std::string_view line) {
  LineHead head;
  std::string_view key;
  bool is_value = false;
  for (int64_t depth = 0; !line.empty();) {
    const char next = line.front();
    if (next != '"') {
      depth += (next == '{' || next == '[') - (next == '}' || next == ']');
      if (next == ':' || next == ',') is_value = next == ':';
      line.remove_prefix(1);
      continue;
    }
    const std::string_view literal = take_literal(line);
    if (depth != 1) continue;
    if (!is_value)
      key = literal;
    else if (key == R"("id")")
      head.id = text_of_literal(literal);
    else if (key == R"("vhost")")
      head.vhost = text_of_literal(literal);
  }
  return head;
}

/// Finds the lines, and sorts them by their vhosts and ids.
class ExportIndex {
 public:
  explicit ExportIndex(std::FILE* file) {
    uint64_t number = 0;
    for_each_line(file, [&](std::string_view line, uint64_t offset) {
      ++number;
      if (line.find_first_not_of(" \t\r") != std::string_view::npos) add(line, offset, number);
    });
    std::ranges::sort(lines, {}, [](const ExportLine& line) {
      return std::tie(line.queue, line.position, line.number);
    });
  }

  std::deque<ExportLine> lines;
  std::vector<std::string> vhosts;  // by ExportLine::queue; "" if a line names none

 private:
  void add(std::string_view line, uint64_t offset, uint64_t number) {
    const auto [id, vhost] = head_of(line);
    std::vector<std::string_view> parts = tarry::split(id, "-");
    parts.resize(4);
    std::array<uint32_t, 2> place{};
    for (size_t i = 0; i < place.size(); ++i)
      std::from_chars(parts[i + 2].begin(), parts[i + 2].end(), place.at(i), 16);
    const auto [queue, is_new] =
        queues_.try_emplace({vhost, std::string(parts[0]), std::string(parts[1])},
                            static_cast<uint32_t>(vhosts.size()));
    if (is_new) vhosts.push_back(vhost);
    lines.push_back({queue->second,
                     static_cast<uint32_t>(std::min<size_t>(line.size(), UINT32_MAX)),
                     uint64_t{place[0]} << 32 | place[1], offset, number});
  }

  std::map<std::array<std::string, 3>, uint32_t> queues_;
};

/// Returns the text of the lines, which is `bytes` long. One read gets all that lie close together,
/// in whatever order.
std::string read_lines(std::FILE* file, const ExportLines& lines, size_t bytes) {
  uint64_t from = UINT64_MAX, to = 0;
  for (const ExportLine& line : lines) {
    from = std::min(from, line.offset);
    to = std::max(to, line.offset + line.bytes);
  }
  const std::string block =
      lines.size() > 1 && to - from <= 4 * bytes ? read_part(file, from, to - from) : "";
  std::string text;
  text.reserve(bytes);
  for (const ExportLine& line : lines) {
    if (block.size() == to - from)
      text.append(block, line.offset - from, line.bytes);
    else
      text += read_part(file, line.offset, line.bytes);
    text += '\n';
  }
  return text;
}

/// Messages of two vhosts must not end up in one by a slip.
void check_one_vhost(const std::vector<std::string>& vhosts) {
  const auto is_named = [](const std::string& vhost) { return !vhost.empty(); };
  const auto first = std::ranges::find_if(vhosts, is_named);
  const auto other = std::find_if(
      first, vhosts.end(), [&](const std::string& one) { return is_named(one) && one != *first; });
  if (other == vhosts.end()) return;
  throw Failure{kExitUsage, "the export has messages of the vhosts '" + *first + "' and '" +
                                *other + "'; leave out --vhost, or export one vhost at a time"};
}

}  // namespace

ImportFile::ImportFile() : file_(std::tmpfile(), std::fclose) {
  if (!file_) fail_for_file("cannot make a temporary file");
}

ImportFile::ImportFile(const std::string& name)
    : file_(name == "-" ? ::fdopen(::dup(STDIN_FILENO), "rb") : std::fopen(name.c_str(), "rbe"),
            std::fclose) {
  struct stat about{};
  if (!file_ || ::fstat(fileno(file_.get()), &about) != 0) fail_for_file("cannot read " + name);
  if (!S_ISREG(about.st_mode)) {
    ImportFile copy;
    std::string part(kReadBytes, '\0');
    while (const size_t bytes = std::fread(part.data(), 1, part.size(), file_.get())) {
      if (!copy.append({part.data(), bytes})) fail_for_file("cannot write a temporary file");
    }
    if (std::ferror(file_.get()) != 0) fail_for_file("cannot read " + name);
    file_ = std::move(copy.file_);
  }
  const std::string start = read_part(file_.get(), 0, 2);
  if (start != "\xFF\xFE" && start != "\xFE\xFF") return;
  ImportFile converted;
  uint64_t offset = start.size();
  for (std::string part; !(part = read_part(file_.get(), offset, kReadBytes)).empty();) {
    // The two halves of a surrogate pair have to be in one part.
    const size_t high_byte_at = kReadBytes - (start.front() == '\xFF' ? 1 : 2);
    if (part.size() == kReadBytes && (part[high_byte_at] & 0xFC) == 0xD8)
      part.resize(kReadBytes - 2);
    offset += part.size();
    const auto text = tarry::utf8_from_utf16(start + part);
    if (!text) throw Failure{kExitUsage, name + " is not valid UTF-16; save it as UTF-8"};
    if (!converted.append(*text)) fail_for_file("cannot write a temporary file");
  }
  file_ = std::move(converted.file_);
}

bool ImportFile::append(std::string_view bytes) {
  return std::fwrite(bytes.data(), 1, bytes.size(), file_.get()) == bytes.size() &&
         std::fflush(file_.get()) == 0;
}

void ImportFile::send(Client& broker, const Options& options, Counts& counts,
                      const Complaint& complain) {
  const ExportIndex index(file_.get());
  if (options.vhost) check_one_vhost(index.vhosts);
  const auto vhost_of = [&](const ExportLine& line) {
    const std::string& own = index.vhosts[line.queue];
    return options.vhost.value_or(own.empty() ? "/" : own);
  };
  const auto fail = [&](const ExportLine& line, const std::string& reason) {
    ++counts.failed;
    complain(line.number, reason);
  };
  for (auto first = index.lines.begin(), end = first; first != index.lines.end(); first = end) {
    const std::string vhost = vhost_of(*first);
    size_t bytes = 0;
    for (; end != index.lines.end() && end - first < ptrdiff_t{kRequestLinesMax} &&
           (end == first || (bytes + end->bytes < kRequestBytesMax && vhost_of(*end) == vhost));
         ++end)
      bytes += size_t{end->bytes} + 1;
    const std::string body = read_lines(file_.get(), {first, end}, bytes);
    const std::string at = with_query(path("messages", vhost, "import"), options.query);
    const Answer answer = broker.try_call("POST", at, body);
    if (answer.status == 413 || (answer.status == 404 && !options.vhost)) {
      for (auto line = first; line != end; ++line) fail(*line, text_at(answer.json(), "reason"));
      continue;
    }
    if (answer.status != 200) broker.fail("POST", at, answer);
    const Json result = answer.json();
    counts.imported += number_at(result, "imported");
    counts.skipped += number_at(result, "skipped");
    for (const Json& one : result.at("failed"))
      fail(first[one.at("line").get<ptrdiff_t>() - 1], text_at(one, "reason"));
  }
}

}  // namespace ctl
