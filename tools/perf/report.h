#pragma once

#include <fmt/core.h>
#include <unistd.h>

#include <algorithm>
#include <cstdio>
#include <functional>
#include <string>
#include <string_view>
#include <thread>

#include "perf/histogram.h"
#include "perf/options.h"
#include "perf/process_stats.h"

namespace tarry::perf {

/// Returns a thread that begins a line each second for `print` to finish, until it is destroyed.
inline std::jthread each_second(const Options& options, std::function<void()> print) {
  if (options.json_only) return {};
  return std::jthread([print, began = now_ns()](const std::stop_token& stop) {
    for (int second = 1; !stop.stop_requested(); ::usleep(10'000)) {
      if (seconds_since(began) < second) continue;
      std::printf("%4d s  ", second++);
      print();
      std::fflush(stdout);
    }
  });
}

/// The JSON line at the end. Keys and texts are our own: nothing needs escaping.
class Report {
 public:
  explicit Report(const Options& options) { text("scenario", options.scenario); }
  Report& text(std::string_view key, std::string_view value) {
    return raw(key, "\"" + std::string(value) + "\"");
  }
  Report& number(std::string_view key, uint64_t value) { return raw(key, std::to_string(value)); }
  Report& real(std::string_view key, double value, int digits) {
    return raw(key, fmt::format("{:.{}f}", value, digits));
  }
  /// `n` in `seconds`, as a whole number a second.
  Report& rate(std::string_view key, uint64_t n, double seconds) {
    return real(key, seconds > 0 ? static_cast<double>(n) / seconds : 0, 0);
  }
  /// Quantiles in us, keys `p50_us` and so on behind the prefix.
  Report& quantiles(const std::string& prefix, const Histogram& histogram) {
    auto us = [](uint64_t ns) { return static_cast<double>(ns) * 1e-3; };
    return real(prefix + "p50_us", us(histogram.at(0.5)), 1)
        .real(prefix + "p90_us", us(histogram.at(0.9)), 1)
        .real(prefix + "p99_us", us(histogram.at(0.99)), 1)
        .real(prefix + "p999_us", us(histogram.at(0.999)), 1)
        .real(prefix + "max_us", us(histogram.max()), 1);
  }
  /// What the generator and the broker used; `messages` for the share of one.
  Report& costs(const ProcessStats& before, const ProcessStats& after, uint64_t messages) {
    double broker = after.cpu_seconds - before.cpu_seconds;
    return real("own_cpu_s", process_stats(0).cpu_seconds, 2)
        .real("broker_cpu_s", broker, 4)
        .real("broker_cpu_ns_per_message",
              messages > 0 ? broker * 1e9 / static_cast<double>(messages) : 0, 0)
        .number("broker_rss_peak_bytes", after.rss_peak_bytes);
  }
  /// What the broker has read from files, and from the disk, for each of `count` things.
  Report& reads(const ProcessStats& before, const ProcessStats& after, uint64_t count) {
    count = std::max<uint64_t>(count, 1);
    return number("read_bytes_each", grown(before.read_bytes, after.read_bytes) / count)
        .number("disk_read_bytes_each",
                grown(before.disk_read_bytes, after.disk_read_bytes) / count);
  }
  void print() const {
    std::printf("%s}\n", line_.c_str());
    std::fflush(stdout);
  }

 private:
  Report& raw(std::string_view key, const std::string& value) {
    line_ += line_.empty() ? "{\"" : ",\"";
    line_ += key;
    line_ += "\":" + value;
    return *this;
  }
  std::string line_;
};

}  // namespace tarry::perf
