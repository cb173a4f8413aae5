#include "tarrymq/runtime/shard.h"

#include <pthread.h>

#include <algorithm>
#include <atomic>
#include <cstdint>
#include <deque>
#include <iterator>
#include <mutex>
#include <thread>
#include <utility>

#include "runtime/poller.h"
#include "tarrymq/runtime/clock.h"
#include "tarrymq/runtime/invariant.h"
#include "tarrymq/runtime/slices.h"

namespace tarry {
namespace {

thread_local Shard* current_shard = nullptr;

// How many ready handlers run before the turn ends, and how often its stages are gone through.
constexpr int kHandlersPerTurn = 64;
constexpr int kStageRounds = 4;
// Handlers that only put their work off are cheap. Without this allowance, a client whose socket
// became ready behind those of a crowd would wait for many turns.
constexpr int kPostponedPerTurn = 1024;
// The timers of a crowd come due together, and each may send something.
constexpr size_t kTimersPerTurn = 256;
constexpr int64_t kPossibleSuspendNs = 1'000'000'000;
// A shard that is woken about once in a tick or more often leaves its next timers to those turns.
constexpr int64_t kTimerSlackNs = 1'000'000;

// A borrowed turn that takes longer than this would have been worth a second thread. The borrower
// then wakes other shards for a multiple of that time.
constexpr int64_t kBorrowedNsMax = 250'000, kUnhurriedNsMax = 1'000'000;
constexpr int64_t kBorrowPauseFactor = 32, kBorrowPauseNsMax = 100'000'000;
// A turn often leaves a task for the next one, which is not worth waking the thread for.
constexpr int kBorrowedTurnsMax = 2;
// A management request takes a dozen empty turns to see that nothing was sent before it.
constexpr int kQuietTurnsMax = 24;

/// Decides whether a thread may borrow a turn, by how long its last one took.
class BorrowPause {
 public:
  bool lasts_at(SteadyTime now) const { return now < until_; }
  void note_turn(SteadyTime began, SteadyTime ended, int64_t ns_max) {
    if (const int64_t took_ns = ended.ns - began.ns; took_ns > ns_max)
      until_ = {ended.ns + std::min(took_ns * kBorrowPauseFactor, kBorrowPauseNsMax)};
  }

 private:
  SteadyTime until_{INT64_MIN};
};
thread_local BorrowPause borrow_pause;
thread_local SpareThread* spare_thread = nullptr;

/// The tasks of when_shard_rests(), for a thread in Shard::run() or with a SpareThread.
class RestTasks {
 public:
  void add(Task task) { tasks_.push_back(std::move(task)); }
  void run() {
    turns_ = 0;
    for (Task& task : std::exchange(tasks_, {})) task();
  }
  /// A request that involves another shard takes up to three turns, all of them short.
  void after_turn(SteadyTime turn_began, const Clock& clock) {
    constexpr int kTurnsMax = 4;
    constexpr int64_t kShortTurnNs = 500'000;
    if (tasks_.empty()) return;
    if (++turns_ == kTurnsMax || clock.steady_now().ns - turn_began.ns > kShortTurnNs) run();
  }

 private:
  std::vector<Task> tasks_;
  int turns_ = 0;
};
thread_local RestTasks* rest_tasks = nullptr;
thread_local RestTasks rest_of_spare_thread;

/// The right to touch a shard's state. The shard's thread holds it except while it waits.
struct Ownership {
  std::mutex mutex;
  bool vacant = false;  // guarded by mutex; true only during the wait in Shard::run()
};

}  // namespace

/// The mailbox, and the ways to get a waiting shard's work done.
struct Shard::Wakeup {
  explicit Wakeup(Shard& owner) : shard(owner), poller(owner.clock_) {}

  bool has_work() const {
    return !shard.local_mail_.empty() || (!line.empty() && receipts_due == 0) ||
           std::ranges::any_of(shard.hooks_, [](const auto& stage) { return !stage.empty(); });
  }
  void run_local_mail();
  /// Runs the handlers of the sockets that are ready.
  void serve_sockets(bool may_wait);
  int wait(int most);
  void set_timer();
  /// Makes sure that the shard takes its inbox.
  void signal() {
    if (!signalled.exchange(true) && waiting) poller.wake();
  }
  /// Runs `batch` and the end of a turn on the calling thread, or the mail that `visitor` has left.
  /// Returns false, and leaves both alone, unless the shard is idle and the thread has no pause.
  bool lend_turn(std::vector<Task>& batch, const SpareThread* visitor = nullptr);
  /// Moves the inbox in front of the local mail. Returns false, and leaves it alone, if it has mail
  /// that is not the visitor's. That is for the shard's own thread, because a task from outside may
  /// wait for the other shards, as recovery does. The caller must run what it has taken, because
  /// the shard's own thread would run later mail first.
  bool take_mail_of(const SpareThread* visitor);
  bool has_mail() {
    const std::lock_guard lock(mutex);
    return !inbox.empty();
  }
  /// Tries lend_turn() of the recipient, if this shard can spare the time.
  bool borrow_turn(Outbox& box) {
    return may_borrow && !has_work() && !signalled.load(std::memory_order_relaxed) &&
           box.to->wakeup_->lend_turn(box.tasks);
  }

  Shard& shard;
  Poller poller;
  Ownership ownership;
  std::deque<Task> line;    // from post_slice()
  size_t receipts_due = 0;  // of shards that have mail from a turn with long work
  bool may_borrow = false;  // at the end of this turn
  SteadyTime last_wait;
  int64_t wait_gap_ns = 4 * kTimerSlackNs;  // a moving average
  std::atomic<clockid_t> cpu_clock{0};  // of the thread in run()
  std::mutex mutex;
  std::vector<Task> inbox;             // guarded by mutex
  const SpareThread* sole_sender = nullptr;  // of all that is in the inbox; guarded by mutex
  std::atomic<int> visitors{0};              // SpareThreads that have left mail and will come back
  // The sender sets the first and then reads the second, and the shard does the opposite. So either
  // the shard sees its mail before it waits, or the sender sees that it has to end the wait.
  std::atomic<bool> signalled{false}, waiting{false};
};

void Shard::Wakeup::run_local_mail() {
  shard.mail_.swap(shard.local_mail_);
  for (auto& task : shard.mail_) task();
  shard.mail_.clear();
}

void Shard::Wakeup::serve_sockets(bool may_wait) {
  bool idle = may_wait && !has_work();
  for (int room = 0, count = 0; count == room && shard.handlers_left() > 0; idle = false) {
    if (!poller.prepare(idle)) return;
    room = std::min(shard.handlers_left(), Poller::kEventsMax);
    count = idle ? wait(room) : poller.collect(room, false);
    shard.time_is_stale_ = true;
    poller.dispatch(shard, count);
  }
}

void Shard::Wakeup::set_timer() {
  const int64_t now_ns = shard.steady_now_.ns;
  const int64_t gap_ns = now_ns - std::exchange(last_wait, shard.steady_now_).ns;
  wait_gap_ns += (std::min(gap_ns, 4 * kTimerSlackNs) - wait_gap_ns) / 8;
  auto due = shard.timers_.next_due();
  if (due && wait_gap_ns < kTimerSlackNs && due->ns > now_ns &&
      due->ns - now_ns <= 2 * kTimerSlackNs)
    due->ns += kTimerSlackNs;
  poller.wake_at(due);
}

int Shard::Wakeup::wait(int most) {
  if (!signalled) rest_tasks->run();
  waiting = true;
  if (signalled) {
    waiting = false;
    return poller.collect(most, false);
  }
  poller.gather_trickle(shard.steady_now_);
  set_timer();
  current_shard = nullptr;
  ownership.vacant = true;
  ownership.mutex.unlock();
  const int count = poller.collect(most, true);
  waiting.store(false, std::memory_order_relaxed);
  ownership.mutex.lock();
  ownership.vacant = false;
  current_shard = &shard;
  return count;
}

bool Shard::Wakeup::take_mail_of(const SpareThread* visitor) {
  const std::lock_guard lock(mutex);
  if (inbox.empty()) return true;
  if (!visitor || visitor != sole_sender) return false;
  std::ranges::move(shard.local_mail_, std::back_inserter(inbox));
  shard.local_mail_.clear();
  shard.local_mail_.swap(inbox);
  return true;
}

bool Shard::Wakeup::lend_turn(std::vector<Task>& batch, const SpareThread* visitor) {
  const SteadyTime began = shard.clock_.steady_now();
  if (borrow_pause.lasts_at(began)) return false;
  std::unique_lock lock(ownership.mutex, std::try_to_lock);
  if (!lock || !ownership.vacant || has_work() || shard.stopping_ || !take_mail_of(visitor))
    return false;
  Shard* borrower = std::exchange(current_shard, &shard);
  may_borrow = visitor != nullptr;
  if (!visitor) shard.local_mail_.swap(batch);
  const int64_t ns_max = visitor ? visitor->turns_ns_max_ : kBorrowedNsMax;
  for (int n = 0; (has_work() || (visitor && has_mail())) && !shard.stopping_; ++n) {
    shard.refresh_now();
    // A further turn is as good as one of the shard's own thread if it has no input to miss.
    const bool is_further = n >= kBorrowedTurnsMax;
    if (is_further && (!visitor || n == kQuietTurnsMax ||
                       shard.steady_now_.ns - began.ns > ns_max || poller.has_events()))
      break;
    const bool is_quiet = n == 0 || (visitor && take_mail_of(visitor));
    if (!has_work() || (is_further && (!is_quiet || shard.local_mail_.empty()))) break;
    run_local_mail();
    shard.end_turn();
  }
  set_timer();
  current_shard = borrower;
  const bool unfinished = has_work() || shard.stopping_;
  borrow_pause.note_turn(began, shard.clock_.steady_now(), ns_max);
  lock.unlock();
  if (visitor && has_mail()) signal();  // The visitor's own mail has woken nobody.
  if (unfinished) poller.wake();
  return true;
}

void when_shard_rests(Task task) { rest_tasks ? rest_tasks->add(std::move(task)) : task(); }

SpareThread::SpareThread(Urgency urgency)
    : turns_ns_max_(urgency == Urgency::high ? kBorrowedNsMax : kUnhurriedNsMax) {
  if (current_shard || spare_thread) return;
  spare_thread = this;
  rest_tasks = &rest_of_spare_thread;
}

SpareThread::~SpareThread() {
  if (spare_thread != this) return;
  if (visit_) visit_();
  spare_thread = nullptr;
  std::exchange(rest_tasks, nullptr)->run();
}

TurnHook::~TurnHook() { leave_turn(); }

void TurnHook::leave_turn() {
  if (scheduled_on_) std::exchange(scheduled_on_, nullptr)->drop_hook(*this);
}

Shard::Shard(ShardId id, const Clock& clock)
    : id_(id),
      clock_(clock),
      now_(clock.wall_now()),
      steady_now_(clock.steady_now()),
      timers_(steady_now_),
      wakeup_(std::make_unique<Wakeup>(*this)) {}

Shard::~Shard() {
  while (wakeup_->visitors > 0) std::this_thread::yield();
  // What has a hook may live on in another shard's mail.
  hooks_[0].insert(hooks_[0].end(), running_hooks_.begin(), running_hooks_.end());
  for (auto& list : hooks_) {
    for (TurnHook* hook : list) {
      if (hook) hook->scheduled_on_ = nullptr;
    }
  }
  wakeup_->line.clear();
  local_mail_.clear();
  mail_.clear();
  outboxes_.clear();
  wakeup_->inbox.clear();
  wakeup_.reset();
}

Shard* Shard::current() { return current_shard; }

Poller& Shard::poller() { return wakeup_->poller; }

/// A socket stays ready until it is read, even if the shard's thread has already heard of it.
bool Shard::is_at_rest() {
  Wakeup& own = *wakeup_;
  const std::unique_lock lock(own.ownership.mutex, std::try_to_lock);
  return lock && own.ownership.vacant && !own.has_work() && !own.poller.has_events() &&
         !own.has_mail();
}

void Shard::post(Task task) {
  Shard* here = current_shard;
  if (here == this) {
    local_mail_.push_back(std::move(task));
    return;
  }
  if (here) {
    for (auto& box : here->outboxes_) {
      if (box.to == this) {
        box.tasks.push_back(std::move(task));
        return;
      }
    }
    here->outboxes_.push_back({this, {}});
    here->outboxes_.back().tasks.push_back(std::move(task));
    return;
  }
  std::vector<Task> one;
  one.push_back(std::move(task));
  deliver(one);
}

void Shard::deliver(std::vector<Task>& batch) {
  SpareThread* spare = spare_thread;
  if (spare && !spare->recipient_ && wakeup_->waiting) {
    ++wakeup_->visitors;
    spare->recipient_ = this;
    spare->visit_ = [spare, wakeup = wakeup_.get()] {
      if (std::vector<Task> mail; !wakeup->lend_turn(mail, spare)) wakeup->signal();
      --wakeup->visitors;
    };
  }
  if (spare && spare->recipient_ != this) spare = nullptr;
  {
    std::lock_guard lock(wakeup_->mutex);
    if (wakeup_->inbox.empty()) {
      wakeup_->inbox.swap(batch);
      wakeup_->sole_sender = spare;
    } else {
      for (auto& task : batch) wakeup_->inbox.push_back(std::move(task));
      if (wakeup_->sole_sender != spare) wakeup_->sole_sender = nullptr;
    }
  }
  batch.clear();
  if (!spare) wakeup_->signal();
}

/// Waking a thread takes longer than a small turn does. A shard that has nothing else to do
/// therefore runs the turn of its last recipient itself, once the others have their mail.
void Shard::flush_outboxes() {
  Outbox* last = nullptr;
  for (auto& box : outboxes_) {
    if (box.tasks.empty()) continue;
    if (last) last->to->deliver(last->tasks);
    last = &box;
  }
  if (!last) return;
  wakeup_->poller.note_output();
  if (!wakeup_->borrow_turn(*last)) last->to->deliver(last->tasks);
}

bool Shard::take_mail() {
  bool any = false;
  const bool is_visited = wakeup_->visitors > 0;  // A visitor's mail comes without a signal.
  if (wakeup_->signalled.exchange(false, std::memory_order_acq_rel) || is_visited) {
    std::lock_guard lock(wakeup_->mutex);
    mail_.swap(wakeup_->inbox);
  }
  // After the mail is in hand: a rejection in it that came later than the clock was read would be
  // due too early.
  refresh_now();
  for (auto& task : mail_) {
    task();
    any = true;
  }
  mail_.clear();
  if (!local_mail_.empty()) {
    any = true;
    wakeup_->run_local_mail();
  }
  return any;
}

void Shard::post_slice(Task task) { wakeup_->line.push_back(std::move(task)); }

bool Shard::has_room() const {
  return steps_ < Slice::kSteps && wakeup_->line.empty() && wakeup_->receipts_due == 0;
}

bool Shard::run_slices() {
  std::deque<Task>& line = wakeup_->line;
  if (line.empty() || wakeup_->receipts_due > 0) return false;
  for (const int64_t until = steps_ + Slice::kSteps; steps_ < until && !line.empty();) {
    Task task = std::move(line.front());
    line.pop_front();
    task();
    steps_ += Slice::kStepsOfCommand;
  }
  return true;
}

/// A receipt leaves the other shard at the end of the turn that has run the mail before it.
void Shard::ask_for_receipts() {
  for (Outbox& box : outboxes_) {
    if (box.tasks.empty()) continue;
    ++wakeup_->receipts_due;
    box.tasks.emplace_back([this] { post([this] { --wakeup_->receipts_due; }); });
  }
}

bool Shard::end_turn() {
  bool any = false;
  for (int round = 0; round < kStageRounds; ++round) {
    bool again = false;
    for (auto& stage : hooks_) {
      if (stage.empty()) continue;
      again = true;
      running_hooks_.swap(stage);
      for (size_t i = 0; i < running_hooks_.size(); ++i) {
        TurnHook* hook = running_hooks_[i];
        if (!hook) continue;
        hook->scheduled_on_ = nullptr;
        running_hooks_[i] = nullptr;
        hook->on_turn_end();
      }
      running_hooks_.clear();
    }
    if (!again) break;
    any = true;
  }
  if (std::exchange(steps_, 0) >= Slice::kSteps / 2) ask_for_receipts();
  ++turn_number_;
  flush_outboxes();
  return any;
}

void Shard::at_turn_end(TurnStage stage, TurnHook& hook) {
  if (hook.scheduled_on_) return;
  hook.scheduled_on_ = this;
  hook.stage_ = stage;
  std::vector<TurnHook*>& list = hooks_[static_cast<size_t>(stage)];
  hook.place_ = static_cast<uint32_t>(list.size());
  list.push_back(&hook);
}

void Shard::drop_hook(TurnHook& hook) {
  std::vector<TurnHook*>& waiting = hooks_[static_cast<size_t>(hook.stage_)];
  for (auto* list : {&waiting, &running_hooks_}) {
    if (hook.place_ < list->size() && (*list)[hook.place_] == &hook) (*list)[hook.place_] = nullptr;
  }
  while (!waiting.empty() && !waiting.back()) waiting.pop_back();
}

void Shard::refresh_now() {
  // If the machine was suspended between the two readings, a timer for a due time would be late by
  // the length of the suspend.
  SteadyTime before;
  do {
    now_ = clock_.wall_now();
    before = std::exchange(steady_now_, clock_.steady_now());
  } while (steady_now_.ns - before.ns > kPossibleSuspendNs);
  time_is_stale_ = false;
}

int Shard::handlers_left() const {
  return kHandlersPerTurn + std::min(postponed_, kPostponedPerTurn) - handlers_;
}

bool Shard::turn(bool may_wait) {
  handlers_ = postponed_ = 0;
  wakeup_->serve_sockets(may_wait);
  wakeup_->may_borrow = may_wait && handlers_ < kHandlersPerTurn;
  bool any = handlers_ > 0;
  any = take_mail() || any;
  any = run_slices() || any;
  if (auto due = timers_.next_due(); due && *due <= steady_now_) {
    timers_.advance(steady_now_, kTimersPerTurn);
    any = true;
  }
  any = end_turn() || any;
  return any;
}

void Shard::run() {
  TARRY_INVARIANT(current_shard == nullptr);
  current_shard = this;
  if (clockid_t clock = 0; ::pthread_getcpuclockid(::pthread_self(), &clock) == 0)
    wakeup_->cpu_clock = clock;
  const std::lock_guard lock(wakeup_->ownership.mutex);
  RestTasks rest;
  rest_tasks = &rest;
  while (!stopping_) {
    turn(true);
    rest.after_turn(steady_now_, clock_);
  }
  rest_tasks = nullptr;
  rest.run();
  wakeup_->may_borrow = false;
  flush_outboxes();
  current_shard = nullptr;
}

int64_t Shard::cpu_ns() const {
  timespec used{};
  if (const clockid_t clock = wakeup_->cpu_clock; clock != 0) ::clock_gettime(clock, &used);
  return used.tv_sec * 1'000'000'000 + used.tv_nsec;
}

void Shard::stop() {
  post([this] { stopping_ = true; });
}

bool Shard::run_turn_for_test() {
  bool any = false;
  run_as_shard(*this, [&] { any = turn(false); });
  return any;
}

void run_as_shard(Shard& shard, const std::function<void()>& work) {
  Shard* before = current_shard;
  current_shard = &shard;
  work();
  current_shard = before;
}

void ShardAffine::check() const { TARRY_INVARIANT(Shard::current() == owner_); }

}  // namespace tarry
