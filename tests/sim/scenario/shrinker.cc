#include "sim/scenario/shrinker.h"

#include <algorithm>

namespace tarry::scenario {

Scenario shrink(Scenario scenario, const std::function<bool(const Scenario&)>& fails) {
  const auto attempt = [&](const auto& simplify) {
    Scenario candidate = scenario;
    simplify(candidate);
    if (candidate != scenario && fails(candidate)) scenario = std::move(candidate);
  };
  for (Scenario before; before != scenario;) {
    before = scenario;
    for (auto length = (std::ssize(scenario.steps) + 1) / 2; length > 0; length /= 2) {
      for (auto end = std::ssize(scenario.steps); end > 0; end -= length) {
        attempt([&](Scenario& s) {
          s.steps.erase(s.steps.begin() + std::max(end, length) - length, s.steps.begin() + end);
        });
      }
    }
    for (size_t step = 0; step < scenario.steps.size(); ++step) {
      for (size_t option = kOptionCount; option-- > 0;)
        attempt([&](Scenario& s) { s.steps[step].options[option] = kUnset; });
    }
    attempt([](Scenario& s) { s.shards = 1; });
    attempt([](Scenario& s) { s.small_segments = false; });
    attempt([](Scenario& s) { s.little_memory = false; });
  }
  return scenario;
}

}  // namespace tarry::scenario
