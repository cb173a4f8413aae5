#include "sim/seeds.h"

#include <gtest/gtest.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <unistd.h>

#include <charconv>
#include <csignal>
#include <cstdio>
#include <iostream>
#include <map>
#include <span>

#include "tarrymq/runtime/log.h"

namespace tarry::sim {
namespace {

constexpr int kSeedCpuSecondsMax = 300, kBadUsage = 2;

/// Only CPU time counts, so that a busy machine makes no seed fail.
void restart_time_limit() {
  const itimerval limit{{}, {kSeedCpuSecondsMax, 0}};
  setitimer(ITIMER_PROF, &limit, nullptr);
}

void print_seed_usage(std::ostream& out, const std::string& program) {
  out << "usage: " << program << " --seeds COUNT [--from N]   plays COUNT seeds, from 1 or from N\n"
      << "       " << program << " --seed N                   replays one seed in full detail\n"
      << "       " << program << " [--gtest_...]              runs the tests\n";
}

/// Returns nothing unless each flag comes once and has a positive number.
std::map<std::string, int64_t> parse_seed_flags(std::span<char*> words) {
  std::map<std::string, int64_t> flags;
  for (; words.size() >= 2; words = words.subspan(2)) {
    const std::string_view text = words[1];
    int64_t value = 0;
    if (std::from_chars(text.begin(), text.end(), value).ptr != text.end() || value <= 0 ||
        !flags.emplace(words[0], value).second)
      return {};
  }
  if (!words.empty()) flags.clear();
  return flags;
}

}  // namespace

SeedResult in_child(const std::function<SeedResult()>& work) {
  std::cout.flush();
  const pid_t child = fork();
  if (child == 0) {
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    restart_time_limit();
    // An exception must not take the child back into its parent's tests.
    const SeedResult result = [&]() noexcept { return work(); }();
    std::cout.flush();
    _exit(static_cast<int>(result));
  }
  int status = 0;
  if (child < 0 || waitpid(child, &status, 0) != child || !WIFEXITED(status))
    return SeedResult::failed;
  if (WEXITSTATUS(status) == static_cast<int>(SeedResult::undecided)) return SeedResult::undecided;
  return WEXITSTATUS(status) == 0 ? SeedResult::passed : SeedResult::failed;
}

/// tools/search reads the lines that this prints.
SeedResult play_seeds(const SeedPlayer& player, uint64_t from, uint64_t count) {
  // A child counts in shared memory, which tells its parent at which seed it has ended.
  void* shared =
      mmap(nullptr, sizeof from, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
  if (shared == MAP_FAILED) return SeedResult::failed;
  uint64_t& seed = *static_cast<uint64_t*>(shared);
  uint64_t failed = 0, undecided = 0;
  for (seed = from; seed < from + count; ++seed) {
    const SeedResult result = in_child([&] {
      for (; seed < from + count; ++seed) {
        restart_time_limit();
        if (const SeedResult one = player.play(seed); one != SeedResult::passed) return one;
      }
      return SeedResult::passed;
    });
    if (seed == from + count) break;
    const bool is_undecided = result == SeedResult::undecided;
    ++(is_undecided ? undecided : failed);
    std::cout << "Seed " << seed << (is_undecided ? " is undecided" : " fails")
              << ". Replay it with: " << player.program << " --seed " << seed << '\n';
    if (player.explain) player.explain(seed, result);
    std::cout << '\n';
  }
  munmap(shared, sizeof from);
  std::cout << count - failed - undecided << " seeds passed, " << failed << " failed, " << undecided
            << " are undecided.\n";
  if (failed > 0) return SeedResult::failed;
  return undecided > 0 ? SeedResult::undecided : SeedResult::passed;
}

int seeds_main(const SeedPlayer& player, int argc, char** argv) {
  (void)std::setvbuf(stdout, nullptr, _IOLBF, 0);  // An abort must not swallow the last lines.
  if (argc == 2 && std::string_view(argv[1]) == "--help") {
    print_seed_usage(std::cout, player.program);
    return 0;
  }
  ::testing::InitGoogleTest(&argc, argv);
  (void)set_log_level("off");
  if (argc == 1) return RUN_ALL_TESTS();
  auto flags = parse_seed_flags({argv + 1, argv + argc});
  if (flags.size() == 1 && flags.contains("--seed"))
    return static_cast<int>(player.replay(flags["--seed"]));
  flags.emplace("--from", 1);
  if (flags.size() == 2 && flags.contains("--seeds"))
    return static_cast<int>(play_seeds(player, flags["--from"], flags["--seeds"]));
  print_seed_usage(std::cerr, player.program);
  return kBadUsage;
}

}  // namespace tarry::sim
