#pragma once

#include <array>
#include <cstddef>
#include <cstdint>

namespace tarry::monitor {

/// The highest value that a measure usually reaches. That is its peak in the last eight days of
/// work, but a peak that has raised an alarm counts only once there have been three of them.
struct Usual {
  static constexpr uint8_t kDays = 8;

  void note_calm(double peak);
  void note_alarm(double peak);
  /// Call this at the first work of each day.
  void begin_day();
  /// Returns 0 if nothing has been noted. It leaves out the calm peaks of the last `skipped_days`.
  double value(size_t skipped_days = 0) const;

  // The peaks are logarithms, so that a queue takes little memory. 0 stands for none.
  std::array<uint16_t, kDays> calm{};  // today first
  std::array<uint16_t, 3> alarms{};
  std::array<uint8_t, 3> alarm_ages{};  // in days
};

}  // namespace tarry::monitor
