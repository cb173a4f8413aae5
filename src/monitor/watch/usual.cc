#include "tarrymq/monitor/usual.h"

#include <algorithm>
#include <cmath>
#include <span>

namespace tarry::monitor {
namespace {

// The codes are stored. They cover 2^-16 to 2^48, in steps of less than a thousandth.
constexpr double kCodesPerDoubling = 1024, kLeastExponent = -16;

uint16_t code_of(double peak) {
  const double code = std::ceil((std::log2(peak) - kLeastExponent) * kCodesPerDoubling);
  return static_cast<uint16_t>(std::clamp(code, 1.0, double{UINT16_MAX}));
}

}  // namespace

void Usual::note_calm(double peak) { calm[0] = std::max(calm[0], code_of(peak)); }

void Usual::note_alarm(double peak) {
  const auto least = std::ranges::min_element(alarms);
  if (code_of(peak) < *least) return;
  *least = code_of(peak);
  alarm_ages.at(static_cast<size_t>(least - alarms.begin())) = 0;
}

void Usual::begin_day() {
  std::shift_right(calm.begin(), calm.end(), 1);
  calm[0] = 0;
  for (size_t i = 0; i < alarms.size(); ++i) {
    if (alarms[i] != 0 && ++alarm_ages[i] >= kDays) alarms[i] = 0;
  }
}

double Usual::value(size_t skipped_days) const {
  const uint16_t code =
      std::max(std::ranges::max(std::span(calm).subspan(skipped_days)), std::ranges::min(alarms));
  return code == 0 ? 0 : std::exp2(code / kCodesPerDoubling + kLeastExponent);
}

}  // namespace tarry::monitor
