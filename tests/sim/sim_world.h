#pragma once

#include <memory>
#include <string>
#include <vector>

#include "sim/sim_disk.h"
#include "sim/sim_link.h"
#include "sim/sim_random.h"
#include "sim/sim_report.h"
#include "support/faulty_file_system.h"
#include "support/manual_clock.h"
#include "tarrymq/broker/broker.h"
#include "tarrymq/runtime/clock.h"
#include "tarrymq/runtime/shard.h"
#include "tarrymq/storage/store.h"

namespace tarry::sim {

/// One simulated broker with its disk and time, all on the calling thread; every choice comes from
/// the seed. A derived class is a workload: it brings the queues, the clients and the checks.
class SimWorld {
 public:
  virtual ~SimWorld() = default;
  Outcome run();

 protected:
  enum class Event : uint8_t {
    started,
    stepped,
    disk_spoilt,
    disk_mended,
    crashing,  // The clients are still there.
    going_down,
    crashed,
    lost_power,  // It follows `crashed`, unless the disk has kept everything.
    stopped,
    finished,
  };
  SimWorld(uint64_t seed, bool verbose);

  /// Declares what a start lacks, and seats the clients.
  virtual void set_up(bool first) = 0;
  virtual void on(Event event) = 0;
  virtual void after_turn(size_t shard) = 0;
  virtual void operate() = 0;
  /// The broker has nothing to do, and has stored everything.
  virtual void at_rest() = 0;
  /// Ends the run, and checks that nothing is missing.
  virtual void drain() = 0;
  virtual void leave_all();
  /// Returns a number that changes with each event that quiesce() must wait to be stored.
  virtual uint64_t events() const { return 0; }
  virtual bool failed() const { return !report_.outcome.faults.empty(); }

  void draw_machine();
  bool pump_once(bool lazily);
  void pump();
  void quiesce();
  void mend_disk();
  bool disk_is_well() const { return mend_at_ == 0 && !store_->disk_alarm(); }
  bool crashes() const { return crash_every_ > 0; }
  void trace(const std::string& line) { report_.trace(line); }
  void advance(uint64_t ms) { clock_.advance_ms(static_cast<int64_t>(ms)); }

  Random random_;
  ManualClock clock_;
  Report report_;
  FaultyFileSystem fs_;
  StoreOptions store_options_;
  SessionSettings session_;
  size_t shard_count_ = 2;
  uint64_t steps_ = 5000, calm_step_ms_ = 10;
  bool sets_clock_ = true, fails_any_call_ = false;
  std::unique_ptr<Store> store_;
  std::vector<std::unique_ptr<Shard>> shards_;
  std::unique_ptr<Broker> broker_;
  std::vector<std::unique_ptr<SimPeer>> seats_;
  uint64_t next_serial_ = 1;

 private:
  void draw_weights();
  bool start();  // false: the disk crashed meanwhile
  void start_until_it_stays(bool may_crash);
  void take_down();
  void reboot();
  bool run_turn(size_t shard);
  void step();
  void spoil_disk();
  void crash();
  void restart();
  void trace_queues();

  DefinitionDisk definitions_;
  SimDefinitionStore* definition_store_ = nullptr;  // of the present store
  size_t due_budget_ = 1000;
  std::vector<uint32_t> weights_;
  uint64_t crash_every_ = 0, quiet_every_ = 0;
  uint64_t spoil_every_ = 0, mend_at_ = 0;  // 0: never; 0: it is well
  std::string busy_;                        // who did something in the last pump
};

}  // namespace tarry::sim
