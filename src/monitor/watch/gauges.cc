#include "tarrymq/monitor/gauges.h"

#include <algorithm>
#include <cmath>
#include <span>

namespace tarry::monitor {
namespace {

constexpr uint64_t kDayMs = 86'400'000;
/// Fewer outcomes, or those of a shorter time, say too little about a share.
constexpr uint64_t kBlockOutcomesMin = 100, kBlockMsMin = 600'000;
/// This is tolerated as long as little is known about a queue.
constexpr double kToleratedAtFirst = 0.1;
/// A raised gauge falls after a run of good outcomes in which it would have expected so many bad
/// ones.
constexpr double kRecoveryOutcomes = 5;

// The codes are stored. They cover 2^-16 to 2^48, in steps of less than a thousandth.
constexpr double kCodesPerDoubling = 1024, kLeastExponent = -16;

uint16_t code_of(double peak) {
  const double code = std::ceil((std::log2(peak) - kLeastExponent) * kCodesPerDoubling);
  return static_cast<uint16_t>(std::clamp(code, 1.0, double{UINT16_MAX}));
}

void learn_share(ShareGauge& gauge, const Moment& moment, const ShareGauge::Rule& rule) {
  const bool is_of_first_day = gauge.block_began_ms < moment.first_day_end_ms;
  const uint64_t alarm_ends_block_ms =
      is_of_first_day ? moment.first_day_end_ms : gauge.block_began_ms + kDayMs;
  if (gauge.is_raised && moment.now_ms < alarm_ends_block_ms) return;
  if (gauge.block_all == 0 ||
      (!gauge.block_was_raised &&
       (gauge.block_all < kBlockOutcomesMin || moment.now_ms < gauge.block_began_ms + kBlockMsMin)))
    return;
  const double share = static_cast<double>(gauge.block_bad) / static_cast<double>(gauge.block_all);
  if (!gauge.block_was_raised) {
    gauge.usual.note_calm(share);
  } else if (!gauge.block_was_explained && (gauge.is_raised || rule.learns_surges)) {
    is_of_first_day ? gauge.usual.note_calm(share) : gauge.usual.note_alarm(share);
  }
  gauge.block_bad = gauge.block_all = 0;
  gauge.block_was_raised = gauge.block_was_explained = false;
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

void WaitGauge::observe(const Moment& moment, const Reading& reading) {
  // Half of a troubled peak is still trouble, and must not be learnt as a stretch of its own.
  const bool has_ended = was_alarming || was_explained
                             ? reading.ms <= std::max(usual_ms(), moment.step_ms() / 4)
                             : reading.ms <= peak_ms / 2 || moment.now_ms >= began_ms + kDayMs;
  if (has_ended) {
    const auto peak = static_cast<double>(std::min(peak_ms, reading.learns_ms_max));
    const bool is_calm = !was_alarming || began_ms < moment.first_day_end_ms;
    if (peak > 0 && !was_explained) is_calm ? usual.note_calm(peak) : usual.note_alarm(peak);
    *this = {usual, moment.now_ms};
  }
  peak_ms = std::max(peak_ms, reading.ms);
  was_alarming |= reading.is_alarming;
  was_explained |= reading.is_explained;
}

void ShareGauge::observe(const Moment& moment, const Rule& rule, uint64_t more_bad,
                         uint64_t more_good) {
  if (more_bad + more_good == 0) return learn_share(*this, moment, rule);
  if (level == 0) {
    since_ms = moment.before_ms;
    bad = good = 0;
  }
  bad += more_bad;
  good += more_good;
  if (more_bad > 0) last_ms = moment.now_ms;
  if (level > 0 || more_bad > 0) {
    const double known = usual.value();
    const bool is_new = known == 0 || moment.now_ms < moment.first_day_end_ms;
    const double tolerated = std::clamp(std::max(std::sqrt(known), is_new ? kToleratedAtFirst : 0),
                                        rule.tolerated_min, rule.tolerated_max);
    level += static_cast<double>(more_bad) - tolerated * static_cast<double>(more_bad + more_good);
    if (level <= 0) reset();
    const double ceiling = kRecoveryOutcomes * tolerated * static_cast<double>(bad + good) /
                           static_cast<double>(std::max<uint64_t>(bad, 1));
    if (is_raised ? level > ceiling : level >= kExcess) {
      is_raised = true;
      level = ceiling;
    }
  }
  if (block_all == 0) block_began_ms = moment.now_ms;
  block_bad += more_bad;
  block_all += more_bad + more_good;
  block_was_raised |= is_raised;
  learn_share(*this, moment, rule);
}

void ShareGauge::raise(const Moment& moment) {
  if (level == 0) since_ms = moment.before_ms;
  level = std::max(level, kRecoveryOutcomes * kToleratedAtFirst);
  is_raised = block_was_raised = true;
}

void ShareGauge::reset() {
  level = 0;
  is_raised = false;
}

}  // namespace tarry::monitor
