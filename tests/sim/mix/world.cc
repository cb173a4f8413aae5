#include "sim/mix/world.h"

#include <algorithm>

#include "queue/stream/queue_need.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/runtime/process_memory.h"

namespace tarry::sim::mix {
namespace {

constexpr std::array kPools{&process_memory.read_windows, &process_memory.attempts,
                            &process_memory.causes};

}  // namespace

World::World(uint64_t seed, bool with_ids, bool is_careless, bool verbose)
    : SimWorld(seed, verbose), plan_(random_, with_ids) {
  if (is_careless) plan_.make_careless(random_);
  draw_machine();
  draw_memory();
  steps_ = 400 + plan_.messages * random_.size(4, 15);
  calm_step_ms_ = 40;
  fails_any_call_ = true;
  sets_clock_ = !plan_.has(Feature::due_times);  // Those are times of day.
  roles_.assign(random_.between(1, 2), {Client::Kind::publisher, 0});
  if (plan_.has_stream()) roles_.emplace_back(Client::Kind::reader, 0);
  for (size_t i = 0; i < plan_.queues.size(); ++i) {
    roles_.emplace_back(plan_.queues[i].polled ? Client::Kind::poller : Client::Kind::worker, i);
    roles_.insert(roles_.end(), random_.below(3), {Client::Kind::unreliable_worker, i});
  }
  std::string names = "features:";
  for (size_t i = 0; i < kFeatureNames.size(); ++i) {
    if (plan_.features[i]) names += std::string(" ") + kFeatureNames.at(i);
  }
  trace(names);
}

World::~World() {
  feed_sizes = {};
  process_memory.sizes = {};
  process_memory.level = MemoryLevel::normal;
  for (MemoryPool* pool : kPools) pool->set_size(UINT64_MAX);
}

void World::draw_memory() {
  feed_sizes.plain.messages = random_.size(2, 200);
  feed_sizes.choosing.messages = feed_sizes.plain.messages * random_.size(1, 16);
  if (plan_.has(Feature::body_files)) {
    session_.large_message_bytes = random_.size(100, 8000);
    if (random_.one_in(2)) store_options_.record_memory_bytes = random_.size(4000, 8000);
  }
  if (!plan_.has(Feature::little_memory)) return;
  MemorySizes& sizes = process_memory.sizes;
  sizes.due_retry_bytes = 128 * random_.size(1, 32);
  sizes.scratch_bytes = 4096 * random_.size(2, 8);
  sizes.spare_chunk_bytes = sizes.open_chunk_bytes = random_.size(1024, 1 << 20);
  store_options_.tail_memory_bytes = random_.size(1024, 1 << 20);
  for (MemoryPool* pool : kPools) pool->set_size(random_.size(1024, 1 << 20));
  if (random_.one_in(3)) process_memory.level = MemoryLevel::shedding;
  fs_.set_cold(random_.one_in(2));
}

void World::declare() {
  const auto declare_one = [this](const std::string& name, const FieldTable& arguments) {
    operator_.declare(name, arguments);
    await_operator();
  };
  FieldTable stream;
  stream.set("x-queue-type", FieldValue::text("stream"));
  if (plan_.has_stream()) declare_one(kStream, stream);
  for (size_t i = 0; i < plan_.queues.size(); ++i) {
    const QueuePlan& queue = plan_.queues[i];
    ledger_.ids_requested(i);
    declare_one(queue.name, queue.arguments());
    if (!queue.trash) declare_one(queue.name + ".dead", {});
    if (queue.wait_ms > 0) declare_one(queue.name + ".wait", queue.wait_arguments());
    if (queue.by_rule) operator_.put_rule(i);
    await_operator();
  }
  ledger_.end_doubts(false);
}

void World::set_up(bool first) {
  session_.body_files = &store_->bodies();
  operator_.attach(&broker_->management());
  if (first) declare();
  declare_again();
  fill_seats();
}

/// Publishers rest, because what they sent to a missing queue would rightly be lost. Workers that
/// hang still have messages.
void World::delete_a_queue() {
  std::vector<size_t> choice;
  for (size_t i = 0; i < plan_.queues.size(); ++i) {
    const QueuePlan& queue = plan_.queues[i];
    // A new queue would read its stream again, and the wait queue's letters would miss their way.
    if (queue.keeps_jobs() && !queue.fed && queue.wait_ms == 0 && queue.paused_until_ms == 0 &&
        queue.paused_keys.empty())
      choice.push_back(i);
  }
  if (choice.empty() || operator_.redrives_run()) return;
  const size_t index = choice[random_.below(choice.size())];
  deleted_ = index;
  if (crashes() && random_.one_in(2)) fs_.crash_at(random_.size(1, 60));
  operator_.remove(index);
  await_operator();
  if (goes_on()) leave_all();
  if (goes_on()) declare_again();
  if (goes_on()) fill_seats();
}

void World::declare_again() {
  if (!deleted_) return;
  const QueuePlan& queue = plan_.queues[*deleted_];
  operator_.declare(queue.name, queue.arguments());
  await_operator();
  if (goes_on()) deleted_.reset();
}

void World::fill_seats() {
  seats_.resize(roles_.size());
  for (size_t i = 0; i < roles_.size(); ++i) {
    if (seats_[i] && !seats_[i]->link().ended()) continue;
    if (seats_[i]) client(i).hand_over();
    const size_t home = random_.below(shard_count_);
    auto made = std::make_unique<Client>(scene_, next_serial_++, roles_[i].first, roles_[i].second);
    made->open(std::make_shared<SimLink>(*broker_, home, *shards_[home], session_, SIZE_MAX,
                                         made->ends()));
    seats_[i] = std::move(made);
  }
}

/// A crash at a random step seldom hits a replacement, or the moment after a confirm.
void World::aim_crash() {
  const bool waits = client(0).awaits_answer();
  if (std::exchange(publisher_waits_, waits) != waits && goes_on() &&
      random_.percent(plan_.aimed_crash_percent))
    fs_.crash_at(random_.size(1, waits ? 20 : 2));
}

void World::on(Event event) {
  if (event == Event::stepped && plan_.aimed_crash_percent > 0) aim_crash();
  if (event == Event::stepped) fill_seats();
  if (store_ && store_->disk_alarm()) ledger_.disk_alarm();
  if (event == Event::going_down) {
    operator_.attach(nullptr);
    for (size_t i = 0; i < seats_.size(); ++i) client(i).hand_over();
    if (!seats_.empty()) count_displaced();
  }
  if (event == Event::stopped) ledger_.stored();
  if (event == Event::crashed || event == Event::stopped) ledger_.broker_ended();
  if (event == Event::lost_power) ledger_.lost_power();
  if (event != Event::disk_spoilt) return;
  scene_.disk_trouble = true;
  ledger_.set_disk_trouble(true);
  for (size_t i = 0; i < plan_.queues.size(); ++i) {
    ledger_.doubt(Doubt::delays, i);                               // retry-spec 28
    ledger_.doubt(Doubt::flow, i);                                 // flow-spec 14
    if (plan_.queues[i].trash) ledger_.doubt(Doubt::presence, i);  // A full disk closes the trash.
  }
}

void World::count_displaced() {
  broker_->management().queues->each({}, [this](const QueueSummary& queue) {
    report_.count("replaced messages", queue.numbers[Figure::replaced]);
    report_.count("cancelled messages", queue.numbers[Figure::cancelled]);
    report_.count("duplicates", queue.numbers[Figure::duplicates_dropped]);
  });
}

void World::after_turn(size_t shard) {
  if (store_->disk_alarm()) ledger_.disk_alarm();
  for (const auto& seat : seats_) seat->read();
  if (std::ranges::any_of(seats_, [](const auto& seat) { return seat->link().is_moving(); }))
    return;
  if (turned_.set(shard).count() < shard_count_) return;
  turned_.reset();
  ledger_.round_ended();
}

void World::await_operator() {
  pump();
  for (int i = 0; i < 300 && operator_.awaits_answer() && goes_on(); ++i) {
    advance(1 + i / 2);
    pump();
  }
  if (operator_.awaits_answer() && goes_on()) report_.fault("the operator gets no answer");
}

/// Lets the workers take and settle all that they can get at this instant.
void World::work() {
  pump();
  for (size_t i = 0; i < seats_.size(); ++i) client(i).poll();
  bool busy = true;
  for (int round = 0; busy && goes_on(); ++round) {
    if (round == 5000) report_.fault("messages go round without a delay");
    pump();
    busy = false;
    for (size_t i = 0; i < seats_.size(); ++i) busy |= client(i).work();
  }
}

/// Returns the time in which the broker notices that a worker rests beside one that hangs
/// (flow-spec 49), or 0 if none does.
uint64_t World::stall_noticed_ms() {
  uint64_t most_ms = 0;
  for (size_t i = 0; i < plan_.queues.size(); ++i) {
    const auto info = broker_->management().queues->find("/", plan_.queues[i].name);
    for (size_t seat = 0; info && seat < seats_.size(); ++seat) {
      if (info->numbers[Figure::workers_resting] != 0 && client(seat).hangs_on(i))
        most_ms = std::max(most_ms, 121'000 + 4 * info->numbers[Figure::work_time_ms]);
    }
  }
  return most_ms;
}

void World::watch_progress() {
  trace("watch");
  ledger_.begin_watch();
  work();
  const uint64_t end_ms = ledger_.now_ms() + 3'600'000;
  uint64_t bound_ms = plan_.bound_ms();
  // A rate may allow one delivery in each step, and a resting worker must not have a probe in each.
  const bool has_small_steps = plan_.has(Feature::rates) && plan_.has(Feature::breakers);
  const uint64_t step_ms_max = has_small_steps ? kDelayMaxMs / 3 : kDelayMaxMs + 1;
  while (goes_on() && ledger_.may_be_owed_something()) {
    const uint64_t idle_ms = ledger_.now_ms() - ledger_.progress_ms();
    if (idle_ms >= bound_ms) bound_ms = std::max(bound_ms, plan_.bound_ms() + stall_noticed_ms());
    if (idle_ms >= bound_ms) break;
    if (ledger_.now_ms() > end_ms) report_.fault("the deliveries do not end");
    advance(std::clamp<uint64_t>(idle_ms, 200, step_ms_max));
    work();
  }
}

std::vector<uint64_t> World::figures() const {
  using enum Figure;
  std::vector<uint64_t> all;
  broker_->management().queues->each({}, [&all](const QueueSummary& queue) {
    for (const Figure figure :
         {ready, delayed, published, dead_lettering, dead_lettered, dropped, retries_redelivered,
          retries_postponed, trash_messages, trash_discarded})
      all.push_back(queue.numbers[figure]);
  });
  return all;
}

/// A list is no snapshot, so it counts only if no message has moved meanwhile.
void World::take_census() {
  for (int attempt = 0; attempt < 10 && goes_on(); ++attempt) {
    const std::vector<uint64_t> before = figures();
    if (!ledger_.has_had_disk_trouble()) operator_.expect_no_loss();
    await_operator();
    operator_.list_all(listed_);
    await_operator();
    if (goes_on() && figures() == before) return check_census();
  }
}

void World::check_census() {
  ledger_.check_duplicates(listed_);
  ledger_.check_census(listed_);
  for (size_t i = 0; plan_.job_ids > 0 && i < plan_.queues.size() && !failed(); ++i)
    ledger_.check_counts(i, listed_,
                         broker_->management().queues->find("/", plan_.queues[i].name)->numbers);
}

void World::at_rest() {
  // The broker pauses before it repeats a call that has failed.
  for (int second = 0; scene_.disk_trouble && second < 6; ++second) {
    advance(1000);
    pump();
  }
  if (scene_.disk_trouble) quiesce();
  fill_seats();
  await_operator();
  operator_.repeat_change();
  await_operator();
  if (!goes_on()) return;
  scene_.disk_trouble = false;
  ledger_.set_disk_trouble(false);
  operator_.look_at_replay();
  ledger_.stored();
  ledger_.end_doubts(operator_.redrives_run());
  watch_progress();
  if (!goes_on()) return;
  for (size_t i = 0; i < seats_.size(); ++i) {
    if (client(i).awaits_answer())
      report_.fault("the client " + std::to_string(client(i).serial()) + " gets no answer");
  }
  ledger_.end_requests();
  take_census();
  if (plan_.is_careless && !is_draining_ && goes_on()) delete_a_queue();
}

/// All trouble ends, and the operator brings back what has failed.
void World::drain() {
  is_draining_ = true;
  mend_disk();
  quiesce();
  at_rest();
  if (failed()) return;
  trace("drain");
  plan_.failing_keys.clear();
  leave_all();
  advance(kPlannedMaxMs);
  for (size_t i = 0; i < plan_.queues.size(); ++i) {
    const QueuePlan& queue = plan_.queues[i];
    if (queue.paused_until_ms > 0) operator_.pause(i, 0);
    await_operator();
    while (queue.flow.grouped && !queue.paused_keys.empty()) {
      operator_.pause_key(i, *queue.paused_keys.begin(), false);
      await_operator();
    }
    if (queue.has_policy) operator_.put_policy(i, {});
    await_operator();
    for (const MessageState state : {MessageState::waiting, MessageState::discarded,
                                     queue.trash ? MessageState::dropped : MessageState::dead}) {
      operator_.act_on(i, state, {});
      await_operator();
    }
  }
  if (!failed()) at_rest();
  // A job that was halted when it was discarded has come back halted.
  for (size_t i = 0; i < plan_.queues.size() && !failed(); ++i) {
    operator_.act_on(i, MessageState::waiting, {});
    await_operator();
  }
  if (!failed()) at_rest();
  for (const FoundMessage& found : listed_) {
    const CopyId id = copy_of(found);
    if (!failed() && !plan_.queues.at(id.first).removes_by_itself() &&
        !ledger_.may_be_superseded(id))
      report_.fault(found.body + " is left in " + found.stored_in);
  }
}

}  // namespace tarry::sim::mix
