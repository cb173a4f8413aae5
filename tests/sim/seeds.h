#pragma once

// The command line that both simulations share (docs/internals/simulation.md).

#include <cstdint>
#include <functional>
#include <string>

namespace tarry::sim {

/// The values are exit statuses.
enum class SeedResult { passed = 0, failed = 1, undecided = 3 };

struct SeedPlayer {
  std::string program;
  /// Plays one of many seeds, and prints nothing if it passes.
  std::function<SeedResult(uint64_t)> play;
  /// Plays a seed and prints all that happens.
  std::function<SeedResult(uint64_t)> replay;
  /// If this is set, it says more about a seed that has not passed. It has no time limit.
  std::function<void(uint64_t, SeedResult)> explain{};
};

/// Runs `work` in a child process, so that an abort or an endless loop is an ordinary failure.
SeedResult in_child(const std::function<SeedResult()>& work);

/// Plays `count` seeds, whatever happens to each, and returns the worst result.
SeedResult play_seeds(const SeedPlayer& player, uint64_t from, uint64_t count);

/// Follows --seed, --seeds and --from. Without them, it runs the program's tests.
int seeds_main(const SeedPlayer& player, int argc, char** argv);

}  // namespace tarry::sim
