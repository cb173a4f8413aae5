#include <gtest/gtest.h>

#include "sim/sim_machine.h"
#include "storage/log/read_windows.h"
#include "tarrymq/broker/management/failures.h"

namespace tarry::sim {
namespace {

TEST(LongMessages, ASearchGoesOnWhileCursorsFillTheirMemory) {
  MachineDisk disk{std::make_unique<FaultyFileSystem>(), {}};
  Machine machine(disk, {});
  ASSERT_TRUE(machine.start({.little_memory = true}));
  machine.declare("q");
  for (const char letter : {'a', 'b', 'c'}) machine.publish("q", std::string(10'000, letter));
  process_memory.read_windows.set_size(1024);
  const MemoryClaim cursors(LongReads::pool, 10'000);
  MemoryClaim other_search(LongReads::reserve, 10'000);
  size_t found = 0;
  machine.management().failures->search(
      machine.login(), "/", {.filter = *MessageFilter::parse({{"state", "any"}}), .limit = 10},
      [&found](const auto& page) { found = page->messages.size(); });
  machine.run();
  EXPECT_EQ(found, 0U);
  other_search.set(0);
  machine.run();
  EXPECT_EQ(found, 3U);
  process_memory.read_windows.set_size(UINT64_MAX);
}

}  // namespace
}  // namespace tarry::sim
