#pragma once

#include <bitset>

#include "sim/sim_client.h"
#include "sim/sim_model.h"
#include "sim/sim_world.h"
#include "tarrymq/broker/management/retries.h"

namespace tarry::sim {

/// The workload with a fixed set of queues, every kind of retry, transactions and slow clients. Its
/// model knows each message's counter and due time.
class RetryWorld final : public SimWorld {
 public:
  RetryWorld(uint64_t seed, bool verbose);

 private:
  void set_up(bool first) override;
  void on(Event event) override;
  void after_turn(size_t shard) override;
  void operate() override;
  void at_rest() override;
  void drain() override;
  void leave_all() override;
  uint64_t events() const override { return model_.events(); }
  bool failed() const override { return SimWorld::failed() || !model_.faults().empty(); }

  SimClient& client(size_t index) { return static_cast<SimClient&>(*seats_[index]); }
  void declare(bool all);
  void seat(size_t index, Role role);
  Role draw_role(size_t index);
  void act_on_waiting(RetryOperations& operations);
  void change_retry_rule();
  void look_at_redrive();
  void check_quiet();

  Model model_;
  std::bitset<64> turned_;  // the shards that have had a turn in this round
  uint32_t next_number_ = 1;
  std::unique_ptr<ClientsWorld> clients_world_;
  uint64_t boot_ = 0;           // answers of an earlier life are for nobody
  bool redrive_asked_ = false;  // and not answered yet
};

}  // namespace tarry::sim
