#include <sys/random.h>

#include <mutex>
#include <span>

#include "sim/sim_random.h"

namespace tarry::sim {
namespace {

std::mutex entropy_mutex;
uint64_t entropy_state = 0;

}  // namespace

void seed_entropy(uint64_t seed) {
  const std::lock_guard lock(entropy_mutex);
  entropy_state = Random(seed).next();
}

}  // namespace tarry::sim

/// Takes the place of the C library's function in the programs of the simulations.
extern "C" ssize_t getrandom(void* buffer, size_t length, unsigned /*flags*/) {
  const std::lock_guard lock(tarry::sim::entropy_mutex);
  tarry::sim::Random random(tarry::sim::entropy_state++);
  for (std::byte& byte : std::span(static_cast<std::byte*>(buffer), length))
    byte = static_cast<std::byte>(random.next());
  return static_cast<ssize_t>(length);
}
