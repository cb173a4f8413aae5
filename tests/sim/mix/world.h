#pragma once

#include "sim/mix/operator.h"
#include "sim/sim_world.h"

namespace tarry::sim::mix {

/// The workload that combines a random subset of the features. At each rest it checks that healthy
/// messages are delivered, while outages, pauses and hangs go on.
class World final : public SimWorld {
 public:
  World(uint64_t seed, bool with_ids, bool is_careless, bool verbose);
  ~World() override;

 private:
  void set_up(bool first) override;
  void on(Event event) override;
  void after_turn(size_t shard) override;
  void operate() override { operator_.act(); }
  void at_rest() override;
  void drain() override;

  Client& client(size_t index) { return static_cast<Client&>(*seats_[index]); }
  bool goes_on() const { return !failed() && !fs_.crashed(); }
  void draw_memory();
  void declare();
  void delete_a_queue();
  void declare_again();
  void fill_seats();
  void aim_crash();
  void await_operator();
  void work();
  void watch_progress();
  uint64_t stall_noticed_ms();
  std::vector<uint64_t> figures() const;
  void take_census();
  void check_census();
  void count_displaced();

  Plan plan_;
  Ledger ledger_{plan_, clock_, report_};
  Scene scene_{plan_, ledger_, random_, report_, fs_};
  Operator operator_{scene_};
  std::vector<std::pair<Client::Kind, size_t>> roles_;  // of each seat, with its queue
  std::vector<FoundMessage> listed_;                    // by the last census
  std::bitset<8> turned_;  // the shards that have had a turn in this round
  std::optional<size_t> deleted_;  // The queue may be missing.
  bool publisher_waits_ = false, is_draining_ = false;
};

}  // namespace tarry::sim::mix
