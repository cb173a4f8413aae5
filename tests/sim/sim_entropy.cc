#include <sys/random.h>

#include <array>
#include <mutex>
#include <span>

#include "sim/sim_random.h"

namespace tarry::sim {
namespace {

std::mutex entropy_mutex;
// Each length has its own sequence, so that the salt which a process draws at its first login does
// not shift the values that storage gets.
std::array<uint64_t, 257> entropy_states{};

}  // namespace

void seed_entropy(uint64_t seed) {
  const std::lock_guard lock(entropy_mutex);
  entropy_states.fill(Random(seed).next());
}

}  // namespace tarry::sim

/// Takes the place of the C library's function in the programs of the simulations.
extern "C" ssize_t getrandom(void* buffer, size_t length, unsigned /*flags*/) {
  const std::lock_guard lock(tarry::sim::entropy_mutex);
  auto& states = tarry::sim::entropy_states;
  tarry::sim::Random random(states[length % states.size()]++);
  for (std::byte& byte : std::span(static_cast<std::byte*>(buffer), length))
    byte = static_cast<std::byte>(random.next());
  return static_cast<ssize_t>(length);
}
