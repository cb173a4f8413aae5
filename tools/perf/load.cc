#include "perf/load.h"

#include <sys/epoll.h>
#include <unistd.h>

#include <algorithm>
#include <cstdio>
#include <memory>
#include <span>
#include <thread>
#include <utility>
#include <vector>

#include "perf/report.h"

namespace tarry::perf {
namespace {

constexpr int kIdleWaitMs = 20;
constexpr int kReceivesPerPump = 8;

/// One connection that consumes and checks. The consumer thread's own.
class Consumer {
 public:
  /// `publishers`: how many there are or were.
  Consumer(const Options& options, uint32_t index, uint32_t publishers, Counters& counters,
           Findings& findings)
      : link_(options),
        counters_(counters),
        findings_(findings),
        ledger_(findings.ledgers[index % findings.ledgers.size()]),
        size_bytes_(options.size_bytes),
        stored_(options.reads_stream() && options.scenario == "backlog" ? options.count : 0),
        keys_(options.reads_stream() ? 1 : std::max(options.keys, 1u)),
        keys_in_turn_(options.keys_in_turn),
        last_(size_t{publishers} * keys_, -1) {
    ack_batch_ = options.fitting_ack_batch();
    start_consuming(link_, options, index % options.queues, ack_batch_ == 0);
    link_.make_asynchronous();
  }

  int fd() const { return link_.fd(); }
  /// Reads what is there and acknowledges. True if anything came.
  bool pump() {
    uint64_t before = received_;
    bool moved = false;
    for (int i = 0; i < kReceivesPerPump && link_.receive() > 0; ++i) {
      moved = true;
      each_frame(link_,
                 [this](uint8_t type, std::string_view payload) { on_frame(type, payload); });
      if (link_.drained()) break;
    }
    (void)link_.flush();  // what does not fit leaves at the next round: the socket's edge wakes us
    if (received_ != before) {
      counters_.received.fetch_add(received_ - before, std::memory_order_relaxed);
      findings_.last_ns = now_ns();
    }
    return moved;
  }

  /// True if the last pump() left nothing in the socket.
  bool drained() const { return link_.drained(); }
  bool batch_begun() const { return unacked_ > 0; }
  /// Acknowledges what is left of a batch.
  void finish_batch() {
    if (unacked_ == 0) return;
    acknowledge();
    (void)link_.flush();
  }

 private:
  void on_frame(uint8_t type, std::string_view payload) {
    if (stored_ > 0 && received_ == stored_) return;
    if (type == kMethodFrame) {
      uint32_t key = load32(payload.data());
      if (key != kBasicDeliver) return Link::check_close(key, payload.substr(4));
      size_t tag_at = 5 + static_cast<uint8_t>(payload[4]);
      delivery_tag_ = load64(payload.data() + tag_at);
      redelivered_ = payload[tag_at + 8] != 0;
    } else if (type == kHeaderFrame) {
      body_bytes_ = load64(payload.data() + 4);
      if (body_bytes_ != size_bytes_)
        die("received a body whose size differs from the size that was sent");
      body_left_ = body_bytes_;
      if (body_left_ == 0) on_message();
    } else if (type == kBodyFrame) {
      if (body_left_ == body_bytes_ && payload.size() >= 8) note(load64(payload.data()));
      body_left_ -= payload.size();
      if (body_left_ == 0) on_message();
    }
  }

  void note(uint64_t number) {
    if (!ledger_.note(number)) ++findings_.doubled;
    if (redelivered_) {
      ++findings_.redelivered;
      return;
    }
    auto sequence = static_cast<int64_t>(MessageNumber::sequence(number));
    size_t stream = size_t{MessageNumber::publisher(number)} * keys_;
    if (keys_ > 1) stream += MessageNumber::key(number, keys_, keys_in_turn_);
    if (stream >= last_.size()) return;  // counted by the ledger
    if (sequence <= last_[stream]) ++findings_.out_of_order;
    if (stored_ > 0 && last_[stream] >= 0 && sequence > last_[stream])
      findings_.skipped += static_cast<uint64_t>(sequence - last_[stream] - 1);
    last_[stream] = sequence;
  }

  void on_message() {
    ++received_;
    whole_tag_ = delivery_tag_;
    if (ack_batch_ > 0 && ++unacked_ >= ack_batch_) acknowledge();
  }

  void acknowledge() {
    link_.settle(kBasicAck, whole_tag_, unacked_ > 1 ? 1 : 0);  // multiple
    unacked_ = 0;
  }

  Link link_;
  Counters& counters_;
  Findings& findings_;
  Ledger& ledger_;
  const uint64_t size_bytes_;
  const uint64_t stored_;  // how many messages to read of a stream without publishers, or 0
  uint32_t ack_batch_ = 0, unacked_ = 0;
  uint64_t delivery_tag_ = 0, whole_tag_ = 0;  // of the last delivery that began, that came whole
  uint64_t body_bytes_ = 0, body_left_ = 0, received_ = 0;
  bool redelivered_ = false;
  const uint32_t keys_;
  const bool keys_in_turn_;
  std::vector<int64_t> last_;  // the latest sequence of each publisher and key
};

/// Tells which sockets have something to read, so that no call is spent on the others. It also ends
/// a wait when a full socket has room again. Sockets are numbered in the order of add().
class Watch {
 public:
  Watch() : fd_(::epoll_create1(EPOLL_CLOEXEC)) {}
  ~Watch() { ::close(fd_); }
  void add(int fd) {
    epoll_event event{};
    event.events = EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLET;
    event.data.u64 = states_.size();
    ::epoll_ctl(fd_, EPOLL_CTL_ADD, fd, &event);
    states_.push_back(State::ready);
    events_.emplace_back();
  }
  /// Returns false if nothing happened within the timeout.
  bool wait(int timeout_ms) {
    const int count =
        ::epoll_wait(fd_, events_.data(), static_cast<int>(events_.size()), timeout_ms);
    for (const epoll_event& event : std::span(events_).first(std::max(count, 0)))
      states_[event.data.u64] = (event.events & EPOLLRDHUP) != 0 ? State::closed : State::ready;
    return count > 0;
  }
  bool ready(size_t socket) const { return states_[socket] != State::drained; }
  /// A socket that the broker has closed stays ready, so that its reader gets to see the end.
  void note_drained(size_t socket) {
    if (states_[socket] == State::ready) states_[socket] = State::drained;
  }

 private:
  enum class State : uint8_t { drained, ready, closed };

  int fd_;
  std::vector<State> states_;
  std::vector<epoll_event> events_;
};

void publish_all(Load& load, Publishers& publishers) {
  Watch watch;
  for (auto& publisher : publishers) watch.add(publisher->fd());
  int64_t end = end_of_run(load.began, load.options.seconds);
  auto patience = static_cast<int64_t>(load.options.drain_seconds * 1e9);
  int64_t last_move = load.began;
  for (;;) {
    int64_t now = now_ns();
    bool in_time = now < end, moved = false, sending = false, waiting = false;
    bool may_send_more = false;
    const uint64_t allowed = load.options.max_behind * load.copies();
    const bool paused = allowed > 0 && load.behind() > allowed;
    for (size_t i = 0; i < publishers.size(); ++i) {
      Publisher* publisher = publishers[i].get();
      if (watch.ready(i)) moved = publisher->read_confirms() || moved;
      watch.note_drained(i);
      if (publisher->send(now, in_time && !paused)) {
        moved = true;
        may_send_more = may_send_more || !publisher->window_full();
      }
      sending = sending || (in_time ? !publisher->sent_all() : !publisher->between_batches());
      waiting = waiting || !publisher->all_confirmed();
    }
    if (!sending && load.publishing_ended == 0) load.publishing_ended = now_ns();
    if (!sending && !waiting) break;
    if (moved) last_move = now;
    if (now - last_move > patience) {
      load.confirms_missing = true;
      break;
    }
    const int idle_ms = load.options.rate > 0 || paused ? 1 : kIdleWaitMs;
    watch.wait(may_send_more ? 0 : idle_ms);
  }
  load.confirms_ended = now_ns();
  if (load.publishing_ended == 0) load.publishing_ended = load.confirms_ended;
  load.counters.publishing_done = true;
}

void consume_all(Load& load, std::vector<std::unique_ptr<Consumer>>& consumers) {
  Watch watch;
  for (auto& consumer : consumers) watch.add(consumer->fd());
  auto patience = static_cast<int64_t>(load.options.drain_seconds * 1e9);
  int64_t last_move = now_ns();
  const auto& counters = load.counters;
  for (;;) {
    bool moved = false, unread = false, batch_begun = false;
    for (size_t i = 0; i < consumers.size(); ++i) {
      Consumer& consumer = *consumers[i];
      if (watch.ready(i)) moved = consumer.pump() || moved;
      if (consumer.drained()) watch.note_drained(i);
      unread = unread || watch.ready(i);
      batch_begun = batch_begun || consumer.batch_begun();
    }
    if (counters.publishing_done && load.behind() == 0) break;
    if (moved) last_move = now_ns();
    // An incomplete batch is acknowledged only when no more deliveries are there.
    if ((unread || batch_begun) && (watch.wait(0) || unread)) continue;
    for (auto& consumer : consumers) consumer->finish_batch();
    if (counters.publishing_done && now_ns() - last_move > patience) break;
    watch.wait(kIdleWaitMs);
  }
  for (auto& consumer : consumers) consumer->finish_batch();
}

}  // namespace

Load::Load(const Options& the_options, uint32_t the_publishers, uint32_t the_consumers)
    : options(the_options),
      publishers(the_publishers),
      consumers(the_consumers),
      findings(options.reads_stream() ? consumers : static_cast<uint32_t>(copies()),
               options.publishers) {}

uint64_t Load::lost() const {
  if (consumers == 0) return 0;
  const uint64_t missing = expected() - std::min(expected(), counters.received - findings.doubled);
  return std::max(missing, findings.skipped);
}

bool Load::well() const {
  if (confirms_missing) std::fprintf(stderr, "tarrymqperf: confirms are missing\n");
  bool order_counts = findings.redelivered == 0;
  return lost() == 0 && findings.doubled == 0 && !confirms_missing &&
         (!order_counts || findings.out_of_order == 0);
}

void Load::run(uint64_t messages_already) {
  already = messages_already;
  std::vector<std::unique_ptr<Consumer>> consuming;
  before = process_stats(options.broker_pid);
  began = now_ns();
  for (uint32_t i = 0; i < consumers; ++i) {
    consuming.push_back(
        std::make_unique<Consumer>(options, i, options.publishers, counters, findings));
  }
  Publishers publishing = make_publishers(options, publishers, counters);
  // Time runs from the first message on; what already lies there begins to flow when the consumers
  // log in.
  if (publishers > 0) {
    before = process_stats(options.broker_pid);
    began = now_ns();
  }
  auto printer = each_second(options, [this, sent = 0ul, received = 0ul]() mutable {
    const uint64_t s = counters.sent, r = counters.received;
    std::printf("sent %9lu/s  received %9lu/s  behind %lu\n", s - std::exchange(sent, s),
                r - std::exchange(received, r), behind());
  });
  std::thread receiver([&] {
    if (!consuming.empty()) consume_all(*this, consuming);
  });
  std::thread sender([&] { publish_all(*this, publishing); });
  sender.join();
  receiver.join();
  printer = {};
  after = process_stats(options.broker_pid);
  if (options.broker_pid == 0) after = before;
}

/// Scenarios `throughput`, `fanout` and `topic`: publishers and consumers at full speed (or at
/// --rate).
int run_throughput(const Options& options) {
  if (!options.keep_queues) declare_queues(options, {});
  Load load(options, options.publishers, options.consumers);
  load.run(options.publishers == 0 ? options.count : 0);
  uint64_t sent = load.counters.sent, received = load.counters.received;
  Report report(options);
  report.number("sent", sent)
      .number("confirmed", load.counters.confirmed)
      .number("refused", load.counters.refused)
      .number("received", received)
      .number("lost", load.lost())
      .number("doubled", load.findings.doubled)
      .number("out_of_order", load.findings.out_of_order)
      .number("redelivered", load.findings.redelivered)
      .rate("sent_per_s", sent, load.publish_seconds())
      .rate("received_per_s", received, load.receive_seconds())
      .real("seconds", std::max(load.publish_seconds(), load.receive_seconds()), 3);
  if (options.confirm_window > 0) {
    report.rate("confirmed_per_s", load.counters.confirmed, load.confirm_seconds())
        .quantiles("confirm_", load.counters.confirm_times);
  }
  report.costs(load.before, load.after, std::max(sent, received)).print();
  if (!options.keep_queues) delete_queues(options);
  return load.well() ? 0 : 1;
}

}  // namespace tarry::perf
