#include "main/broker_time.h"

#include <time.h>

#include <cstdlib>
#include <fstream>
#include <sstream>
#include <string_view>
#include <utility>

#include "tarrymq/runtime/log.h"
#include "tarrymq/storage/replace_file.h"

namespace tarry {
namespace {

constexpr int64_t kStepNs = 100'000'000;
constexpr int64_t kRefreshNs = 30'000'000'000;

uint32_t line_checksum(std::string_view text) {
  uint32_t sum = 2'166'136'261u;
  for (char c : text) sum = (sum ^ static_cast<unsigned char>(c)) * 16'777'619u;
  return sum;
}

std::string time_line(const StoredTime& time, int version) {
  std::string text =
      fmt::format("tarrymq-clock {} {} {} ", version, time.offset_ns, time.broker_ns);
  if (version >= 3)
    text += std::to_string(time.boot.ns) + " " + (time.boot.id.empty() ? "-" : time.boot.id) + " ";
  return fmt::format("{}{:08x}\n", text, line_checksum(text));
}

/// Returns nothing unless `text` is exactly a line that some version has written.
std::optional<StoredTime> parse_time(const std::string& text) {
  std::istringstream in(text);
  std::string word, rest;
  int version = 0;
  StoredTime time;
  if (!(in >> word >> version >> time.offset_ns >> time.broker_ns) || word != "tarrymq-clock")
    return std::nullopt;
  if (version == 2 && text == time_line(time, 2)) return time;
  if (version == 3 && in >> time.boot.ns >> time.boot.id) {
    if (time.boot.id == "-") time.boot.id.clear();
    if (text == time_line(time, 3)) return time;
    return std::nullopt;
  }
  if (version == 1 && !(in >> rest)) return time;
  return std::nullopt;
}

}  // namespace

BootTime boot_time_now() {
  timespec t{};
  BootTime now;
  if (::clock_gettime(CLOCK_BOOTTIME, &t) != 0) return now;
  now.ns = static_cast<int64_t>(t.tv_sec) * 1'000'000'000 + t.tv_nsec;
  std::ifstream("/proc/sys/kernel/random/boot_id") >> now.id;
  return now;
}

int64_t offset_at_start(const StoredTime& stored, const BootTime& boot_now, WallTime system_now) {
  const bool same_boot =
      !boot_now.id.empty() && boot_now.id == stored.boot.id && boot_now.ns >= stored.boot.ns;
  if (!same_boot) return stored.offset_ns;
  return stored.broker_ns + (boot_now.ns - stored.boot.ns) - system_now.ns;
}

int64_t offset_for_time_ahead(int64_t ahead_ns) {
  const SystemClock clock;
  const int64_t steady_ns = clock.steady_now().ns;  // It is read first, so that no retry is early.
  return steady_ns + ahead_ns - clock.system_now().ns;
}

Result<std::optional<StoredTime>, std::string> BrokerTimeFile::read() const {
  const auto file = files_.open(path_, FileSystem::Open::read);
  if (file.error() == boost::system::errc::no_such_file_or_directory)
    return std::optional<StoredTime>();
  if (!file) return "cannot read " + path_ + ": " + file.error().message();
  std::string text(1024, '\0');  // longer than any valid line
  const auto size = (*file)->pread(std::as_writable_bytes(std::span(text)), 0);
  if (!size) return "cannot read " + path_ + ": " + size.error().message();
  text.resize(*size);
  auto time = parse_time(text);
  if (!time) {
    log_for("main")->error("{} is damaged or was written by another version: \"{}\"", path_,
                           text.substr(0, 80));
  }
  return time;
}

void BrokerTimeFile::keep(const SystemClock& clock, bool force) {
  StoredTime time{clock.offset_ns(), clock.wall_now().ns, boot_time_now()};
  if (last_ && !force && !failing_) {
    bool stepped = std::abs(time.offset_ns - last_->offset_ns) > kStepNs;
    if (stepped) {
      log_for("main")->warn(
          "the system clock was stepped by {} ms; delays and TTLs are not affected, while planned "
          "jobs and schedules follow it",
          (last_->offset_ns - time.offset_ns) / 1'000'000);
    } else if (time.broker_ns - last_->broker_ns < kRefreshNs) {
      return;
    }
  }
  const FileError error = replace_file(files_, path_, as_bytes(time_line(time, 3)));
  if (!error) {
    last_ = time;
    failing_ = false;
  } else if (!std::exchange(failing_, true)) {
    log_for("main")->warn("cannot write {}: {}; the broker will try again", path_, error.message());
  }
}

}  // namespace tarry
