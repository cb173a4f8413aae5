#include "sim/sim_world.h"

#include <boost/system/errc.hpp>

#include "sim/sim_topology.h"
#include "storage/store_impl.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/runtime/shard.h"

namespace tarry::sim {
SimWorld::SimWorld(uint64_t seed, bool verbose) : random_(seed), report_(clock_, verbose) {
  seed_entropy(seed);
}

void SimWorld::draw_machine() {
  StoreOptions& store = store_options_;
  store.defer_writing = true;
  store.data_dir = "/d";
  if (random_.one_in(5)) store.durability = Durability::os;
  shard_count_ = random_.between(1, 4);
  due_budget_ = random_.one_in(3) ? 4 : 100'000;
  store.parked_listed_max = random_.one_in(3) ? 1024 : static_cast<uint32_t>(random_.below(4));
  // Small ones are often full, and their files written over by later ones.
  store.segment_bytes_min = store.segment_bytes_max =
      random_.one_in(4) ? 64u << 10 : static_cast<uint32_t>(random_.between(500, 3000));
  if (!random_.one_in(4)) {  // or else the journal keeps the sizes of a real broker
    store.journal.write_bytes = random_.one_in(4) ? 0 : uint32_t{256} << random_.below(6);
    store.journal.file_bytes = uint32_t{1024} << random_.below(6);
    store.journal.kept_bytes = uint64_t{store.journal.file_bytes} * 3;
  }
  store.tail_memory_bytes = random_.one_in(3) ? 100'000 : 64 << 20;
  session_.handshake_timeout_ms = 0x7fffffff;
  session_.outbound_high_bytes = random_.one_in(3) ? 2000 : 1 << 20;
  draw_weights();
}

// What a step is, drawn anew for each seed: some runs starve the disk, some the clients.
void SimWorld::draw_weights() {
  // turn, barrier, barrier with what nobody waits for, store thread, bytes arrive, client acts,
  // client reads, time, an operator acts, drop
  static const uint32_t kBase[] = {60, 12, 3, 12, 40, 40, 40, 10, 2, 1};
  for (uint32_t base : kBase)
    weights_.push_back(1 + base * static_cast<uint32_t>(random_.between(30, 170)) / 100);
  weights_.back() = static_cast<uint32_t>(random_.below(3));
  crash_every_ = random_.one_in(4) ? 0 : random_.between(150, 1500);
  quiet_every_ = random_.between(200, 1200);
  spoil_every_ = random_.one_in(3) ? random_.between(300, 2000) : 0;
}

bool SimWorld::run_turn(size_t shard) {
  const bool worked = shards_[shard]->run_turn_for_test();
  after_turn(shard);
  return worked;
}

void SimWorld::step() {
  SimPeer& client = *seats_[random_.below(seats_.size())];
  switch (random_.weighted(weights_)) {
    case 0:
      run_turn(random_.below(shard_count_));
      break;
    case 1:
      store_->impl().barrier->run_round(false);
      break;
    case 2:
      store_->impl().barrier->run_round(true);
      if (random_.one_in(10)) store_->impl().pool->trim_idle();
      break;
    case 3:
      store_->impl().store_thread.run_queued();
      break;
    case 4:
      client.link().arrive(random_.one_in(4) ? random_.between(1, 200) : 1 << 20);
      break;
    case 5:
      client.act();
      break;
    case 6:
      client.read();
      break;
    case 7: {
      static const uint64_t kJumps[] = {1, 1, 3, 10, 25, 100, 700, 3000};
      clock_.advance_ns(static_cast<int64_t>(random_.below(1'000'000)));
      advance(kJumps[random_.below(random_.one_in(4) ? 8 : 5)]);
      // An operator sets the machine's clock: nothing may come of it.
      if (sets_clock_ && random_.one_in(10))
        clock_.step_system_ms(random_.one_in(2) ? 86'400'000 : -86'400'000);
      break;
    }
    case 8:
      operate();
      break;
    default:
      trace("cut " + std::to_string(client.serial()));
      client.link().cut();
      break;
  }
  on(Event::stepped);
}

void SimWorld::crash() {
  mend_disk();
  if (!fs_.crashed()) fs_.crash_at(1);
  on(Event::crashing);
  reboot();
  if (random_.one_in(2)) advance(random_.below(10'000));
  start_until_it_stays(true);
  if (!failed()) set_up(false);
}

/// It is full, or fails, for a while.
void SimWorld::spoil_disk() {
  namespace errc = boost::system::errc;
  const uint64_t kind = random_.below(fails_any_call_ ? 6 : 4);
  static const char* const kKinds[] = {"too little free", "full",          "nearly full",
                                       "failing syncs",   "failing calls", "failing reads"};
  trace(std::string("disk: ") + kKinds[kind]);
  report_.count("disk failures");
  mend_at_ = report_.outcome.steps + random_.between(10, 500);
  on(Event::disk_spoilt);
  if (kind == 0) {
    fs_.set_free_bytes(1000);
    store_->impl().barrier->check_free_space();
  } else if (kind >= 4) {
    const auto fault = [this](const std::string& call, const std::string&) -> FileError {
      // At durability os, only a write can restore what a failed sync has dropped
      // (storage/ERRORS.md).
      if ((call == "sync" || call == "syncfs") && store_options_.durability == Durability::os)
        return {};
      return random_.one_in(4) ? errc::make_error_code(errc::io_error) : FileError();
    };
    kind == 4 ? fs_.set_fault(fault) : fs_.set_read_fault(fault);
  } else {
    fs_.set_fault([this, kind](const std::string& call, const std::string&) -> FileError {
      if (kind == 3) {
        return call == "sync" && random_.one_in(3) ? errc::make_error_code(errc::io_error)
                                                   : FileError();
      }
      const bool takes_room = call == "write" || call == "create" || call == "make_directory";
      return takes_room && (kind == 1 || random_.one_in(2))
                 ? errc::make_error_code(errc::no_space_on_device)
                 : FileError();
    });
  }
}

void SimWorld::mend_disk() {
  if (mend_at_ == 0) return;
  trace("disk: well again");
  mend_at_ = 0;
  on(Event::disk_mended);
  fs_.set_fault(nullptr);
  fs_.set_read_fault(nullptr);
  fs_.set_free_bytes(1ull << 40);
  store_->impl().barrier->check_free_space();
}

/// Everybody goes, everything is written, and the broker comes back.
void SimWorld::restart() {
  leave_all();
  trace("restart");
  report_.count("restarts");
  size_t flushed = 0;
  for (size_t i = 0; i < shard_count_; ++i) {
    run_as_shard(*shards_[i], [&] { broker_->queue_shard(i).flush([&flushed] { ++flushed; }); });
  }
  for (int i = 0; i < 100 && flushed < shard_count_; ++i) pump_once(false);
  if (flushed < shard_count_) return report_.fault("the flush does not come to its end");
  take_down();
  on(Event::stopped);
  if (random_.one_in(2)) advance(random_.below(10'000));
  if (start()) set_up(false);
}

/// All clients are cut; what they held is back, and everything is quiet and durable.
void SimWorld::leave_all() {
  mend_disk();
  for (const auto& seat : seats_) seat->link().cut();
  quiesce();
}

bool SimWorld::pump_once(bool lazily) {
  bool any = false;
  busy_.clear();
  auto note = [&](const char* what, bool did) {
    if (did) busy_ += what;
    any = any || did;
  };
  for (size_t i = 0; i < shards_.size(); ++i) note("shard ", run_turn(i));
  note("store ", store_->impl().store_thread.run_queued());
  note("barrier ", store_->impl().barrier->run_round(lazily));
  for (const auto& seat : seats_) {
    if (seat->link().ended()) continue;
    note("arrives ", seat->link().arrive(1 << 20));
    note("leaves ", seat->link().readable());
    seat->read();
  }
  return any;
}

/// Turns until nothing happens, while the time stands still.
void SimWorld::pump() {
  int quiet = 0;
  for (int i = 0; i < 20'000 && quiet < 4 && !fs_.crashed(); ++i)
    quiet = pump_once(true) ? 0 : quiet + 1;
  if (quiet < 4 && !fs_.crashed()) report_.fault("it does not come to rest: " + busy_);
}

/// Turns until nothing happens, some time passing so that what is only done lazily is done. Clients
/// start nothing.
void SimWorld::quiesce() {
  // What nobody waits for is on the disk some time after the last that happened.
  for (uint64_t calm_ms = 0; calm_ms < 250 && !failed() && !fs_.crashed();) {
    const uint64_t before = events();
    pump();
    calm_ms = events() == before ? calm_ms + calm_step_ms_ : 0;
    advance(calm_step_ms_);
  }
}

/// For who looks at a failing seed.
void SimWorld::trace_queues() {
  if (!report_.verbose() || !broker_) return;
  for (const QueueInfo& info : broker_->management().queues->list({})) {
    const QueueNumbers& n = info.numbers;
    trace(info.name + ": " + std::to_string(n[Figure::ready]) + " ready, " +
          std::to_string(n[Figure::unacked]) + " unacknowledged, " +
          std::to_string(n[Figure::delayed]) + " delayed to " +
          std::to_string(n[Figure::next_due_ms]) + " and on, " +
          std::to_string(n[Figure::dead_lettering]) + " dying; " +
          describe_arguments(info.arguments));
  }
}

Outcome SimWorld::run() {
  if (fs_.make_directory("/d") || fs_.sync_directory("/")) std::abort();
  start_until_it_stays(false);
  if (!failed()) set_up(true);
  uint64_t& number = report_.outcome.steps;
  for (number = 1; number <= steps_ && !failed(); ++number) {
    step();
    // Either at some later call of the disk, or here and now.
    if (crash_every_ > 0 && random_.one_in(crash_every_)) {
      if (random_.one_in(4))
        crash();
      else
        fs_.crash_at(random_.between(1, 40));
    }
    if (fs_.crashed()) crash();
    if (mend_at_ > 0 && number >= mend_at_) mend_disk();
    if (mend_at_ == 0 && spoil_every_ > 0 && random_.one_in(spoil_every_)) spoil_disk();
    if (!failed() && random_.one_in(quiet_every_)) {
      mend_disk();
      trace("quiet");
      quiesce();
      if (!fs_.crashed() && !failed()) at_rest();
      if (fs_.crashed()) crash();
    }
    if (!failed() && random_.one_in(1200) && !fs_.crashed()) {
      fs_.crash_at(0);
      restart();
    }
  }
  fs_.crash_at(0);
  if (!failed() && !fs_.crashed()) drain();
  if (failed()) trace_queues();
  on(Event::finished);
  take_down();
  return report_.outcome;
}

}  // namespace tarry::sim
