#pragma once

#include <chrono>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>

#include "tarrymq/runtime/result.h"

struct pcre2_real_code_8;

namespace tarry {

/// RabbitMQ matches bytes. That would break a class such as [а-я] or \p{L}, so an expression that
/// mentions such characters matches characters.
bool mentions_unicode(const std::string& text);

/// Unlike the time on a clock, this does not depend on the machine's load.
std::chrono::nanoseconds cpu_time_of_thread();

/// An expression compiled by PCRE2, whose matches have a limit on their steps and on their CPU
/// time. Any thread may use it.
class BacktrackingRegex {
 public:
  struct Options {
    bool utf8 = false, ignore_case = false;
    /// Without a limit on their time, the matches of a longer expression fit into PCRE2's code.
    bool timed = true;
  };
  enum class Match : uint8_t { no, yes, out_of_steps };

  /// The error is PCRE2's message with the position of the mistake.
  static Result<BacktrackingRegex, std::string> compile(std::string text, Options options);
  Match match(std::string_view name) const;

 private:
  explicit BacktrackingRegex(pcre2_real_code_8* code);
  uint32_t steps_for_each_start(std::string_view name) const;

  std::shared_ptr<pcre2_real_code_8> code_;
  bool anchored_ = false, starts_at_lines_ = false;
};

}  // namespace tarry
