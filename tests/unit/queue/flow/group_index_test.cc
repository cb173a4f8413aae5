// The storage of groups, and a queue whose index does not fit its memory (flow-spec 43).
#include "queue/flow/group_index.h"

#include <gtest/gtest.h>

#include <filesystem>
#include <fstream>
#include <map>
#include <random>

#include "queue/shard/queue_shard_impl.h"
#include "support/queue_world.h"
#include "tarrymq/runtime/process_memory.h"

namespace tarry::test {
namespace {

class SmallIndex : public QueueWorld {
 public:
  SmallIndex() { process_memory.sizes.scratch_bytes = 8 * ScratchPages::kPageBytes; }
  ~SmallIndex() override { process_memory.sizes.scratch_bytes = MemorySizes{}.scratch_bytes; }

 protected:
  /// Returns the way to the scratch file, which has no name, or "" if it is not open.
  std::string scratch_file() {
    for (const auto& entry : std::filesystem::directory_iterator("/proc/self/fd")) {
      std::error_code ignored;
      const std::string target = std::filesystem::read_symlink(entry, ignored);
      if (target.starts_with(directory_.path) && target.find("/scratch-") != std::string::npos)
        return entry.path();
    }
    return "";
  }

  static constexpr int kKeys = 500, kEach = 4;
  void declare_ordered() {
    settings_.flow = std::make_shared<FlowSettings>(FlowSettings{
        .group_by = GroupBy{{KeySource::Kind::routing_key}}, .group_order = GroupOrder::keep});
    declare();
  }
  void fill() {
    on_shard([&] {
      for (int i = 0; i < kKeys * kEach; ++i) {
        publish_here({.body = std::to_string(i / kKeys),
                      .persistent = false,
                      .key = "key " + std::to_string(i % kKeys)});
      }
    });
  }
  void expect_all_in_order() {
    consume(1, 300);
    std::map<std::string, int> next;
    int received = 0;
    for (auto got = sink_.take(); !got.empty(); got = sink_.take()) {
      for (const Got& one : got) ASSERT_EQ(one.body, std::to_string(next[one.key]++)) << one.key;
      received += static_cast<int>(got.size());
      settle(Outcome::ack, got);
    }
    EXPECT_EQ(received, kKeys * kEach);
    EXPECT_EQ(figure(Figure::groups), 0u);
  }
};

TEST_F(SmallIndex, F43_GroupsAndTheirListsMatchAModel) {
  ScratchPages& pages = queues_->impl().scratch;
  GroupIndex index(pages);
  struct Known {
    Ref ref = 0;
    std::map<uint16_t, std::set<uint64_t>> lists;
  };
  std::map<std::string, Known> model;
  std::mt19937 random(43);
  uint32_t ordinal = 0;
  for (int step = 0; step < 12'000; ++step, pages.trim()) {
    // The groups grow in the first half, and run out in the second.
    const uint32_t number = random() % (step % 2 == 0 ? 1500 : 10);
    const std::string key = std::string(number % 250, 'k') + std::to_string(number);
    Known& known = model[key];
    const uint64_t hash = index.hash_of(key);
    ASSERT_EQ(index.find_group(key, hash), known.ref);
    if (known.ref == 0) known.ref = index.add_group(key, hash);
    ASSERT_EQ(index.key_of(index.see_group(known.ref)), key);
    const auto rank = static_cast<uint16_t>(random() % 4);
    std::set<uint64_t>& list = known.lists[rank];
    if (list.size() < 100 && random() % 10 < (step < 6'000 ? 7u : 2u)) {
      const uint64_t message = message_id(random() % 2, {1, ordinal++ * 7919 % 30'011, 0});
      const Ref ref = index.add_member(message);
      index.member(ref).state = Member::ready;
      index.member(ref).group = known.ref;
      index.link(ref, rank, false);
      list.insert(message);
    } else if (!list.empty()) {
      const uint64_t message =
          list.extract(std::next(list.begin(), random() % list.size())).value();
      index.remove_member(index.find_member(message));
      ASSERT_EQ(index.find_member(message), 0u);
    }
    if (list.empty()) known.lists.erase(rank);
    Ref first = index.see_group(known.ref).first;
    for (const auto& [its_rank, messages] : known.lists) {
      Ref ref = first;
      for (const uint64_t message : messages) {
        ASSERT_EQ(index.message_of(ref), message) << "step " << step;
        ref = index.member(ref).next;
      }
      ASSERT_EQ(ref, first);
      first = index.member(first).next_list;
    }
    ASSERT_EQ(first, 0u);
    if (known.lists.empty()) index.remove_group(std::exchange(known.ref, 0));
  }
  EXPECT_GT(pages.loads(), 1000u);
}

TEST_F(SmallIndex, F43_TheScratchFileGoesWithTheBacklog) {
  declare_ordered();
  fill();
  EXPECT_EQ(figure(Figure::groups), uint64_t{kKeys});
  EXPECT_NE(scratch_file(), "");
  expect_all_in_order();
  wait_until([&] { return scratch_file().empty(); });
}

TEST_F(SmallIndex, F43_ADamagedScratchFileCostsOnlyANewSorting) {
  declare_ordered();
  fill();
  const std::string file = scratch_file();
  std::fstream(file, std::ios::in | std::ios::out)
      << std::string(std::filesystem::file_size(file), 'x');
  // The file is left alone for a while, so only what fits in memory is sorted at a time.
  expect_all_in_order();
}

TEST_F(SmallIndex, F43_OnAFullDiskSortingWaitsAndDeliveriesGoOn) {
  identity_.durable = false;
  declare_ordered();
  files_.full = true;
  wait_until([&] { return store_->refuses_appends(); });
  fill();
  EXPECT_GT(figure(Figure::unsorted), 0u);
  EXPECT_EQ(scratch_file(), "");
  expect_all_in_order();
}

}  // namespace
}  // namespace tarry::test
