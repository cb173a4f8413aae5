// The path of a message from a publisher's bytes to a consumer's bytes, through session, routing,
// queue and log, on one thread, without sockets and on a disk in memory: always the same work, so
// that its instructions can be counted (tests/bench/instructions).
//   path_bench KIND MESSAGES
//     transient    16 bytes, no confirms, automatic ack
//     durable      persistent, one multiple ack for 100
//     hop          transient, the publisher on another shard than the queue and its consumer
//     varied       transient, each message with a message id of its own
// The other kinds are persistent, have one multiple ack for each batch, and include the commits.
//     requeue      Each message is rejected once, and comes back at once.
//     retry        Each message is rejected once, waits, and comes back.
//     lone_retry   Only every second message is, so that no neighbours fail together.
//     dead_letter  Each message is rejected for good, and is consumed from the dead-letter queue.
//     breaker      The queue has a breaker and isolates suspects, and nothing fails.
//     protected    The queue is under `protect`, and nothing fails.
//     groups       The messages have 100 keys, and nothing fails.
//     group_retry  The messages have 100 keys, and each is retried once.
#include <algorithm>
#include <chrono>
#include <cstdio>
#include <cstdlib>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "perf/wire.h"
#include "sim/sim_disk.h"
#include "storage/store_impl.h"
#include "support/faulty_file_system.h"
#include "support/manual_clock.h"
#include "tarrymq/broker/broker.h"
#include "tarrymq/broker/management/retry_rules.h"
#include "tarrymq/runtime/clock.h"
#include "tarrymq/runtime/shard.h"
#include "tarrymq/session/connection.h"

namespace {

using namespace tarry;
using perf::Encoder;
using perf::method_frame;

constexpr uint64_t kBatch = 700;  // what one read of 64 KiB brings
constexpr uint32_t kAckEvery = 100;
constexpr size_t kDeliverTagAt = 13;  // behind frame head, class, method and the consumer tag "c"
constexpr uint32_t kKeys = 100;
constexpr int64_t kRetryDelayMs = 10;

enum class Fate : uint8_t { acked, requeued, retried, dead };  // of a first delivery

struct Kind {
  std::string_view name;
  bool durable = true;
  bool commits = true;  // The barrier runs within the measured part.
  Fate fate = Fate::acked;
  uint64_t fails_every = 1;
  bool groups = false, breaker = false, is_protected = false;

  uint64_t failures_in(uint64_t messages) const {
    return fate == Fate::acked ? 0 : messages / fails_every;
  }
};
constexpr Kind kKinds[] = {
    {.name = "transient", .durable = false, .commits = false},
    {.name = "durable", .commits = false},
    {.name = "hop", .durable = false, .commits = false},
    {.name = "varied", .durable = false, .commits = false},
    {.name = "requeue", .fate = Fate::requeued},
    {.name = "retry", .fate = Fate::retried},
    {.name = "lone_retry", .fate = Fate::retried, .fails_every = 2},
    {.name = "dead_letter", .fate = Fate::dead},
    {.name = "breaker", .breaker = true},
    {.name = "protected", .is_protected = true},
    {.name = "groups", .groups = true},
    {.name = "group_retry", .fate = Fate::retried, .groups = true},
};

using Arguments = std::vector<std::pair<std::string, std::string>>;

Arguments arguments_of(const Kind& kind) {
  Arguments all;
  if (kind.fate == Fate::retried || kind.breaker)
    all.emplace_back("x-delayed-retry-min", std::to_string(kRetryDelayMs));
  if (kind.fate == Fate::dead) {
    all.emplace_back("x-dead-letter-exchange", "");
    all.emplace_back("x-dead-letter-routing-key", "dead");
  }
  if (kind.groups) all.emplace_back("x-group-by", "header:key");
  if (kind.breaker) {
    all.emplace_back("x-breaker-failures", "5");
    all.emplace_back("x-isolate-suspects", "true");
  }
  return all;
}

[[noreturn]] void give_up(const char* why) {
  std::fprintf(stderr, "path_bench: %s\n", why);
  std::abort();
}

std::string publish_with_id(uint64_t id) {
  constexpr std::string_view kBody = "a 16-byte body..";
  constexpr uint16_t kChannel = 1, kMessageIdFlag = 1 << 7;
  Encoder publish, header;
  publish.u16(0).short_string("").short_string("path").u8(0);
  header.u16(60).u16(0).u64(kBody.size()).u16(kMessageIdFlag).short_string(std::to_string(id));
  return method_frame(kChannel, 60, 40, publish.bytes) +
         perf::frame(perf::kHeaderFrame, kChannel, header.bytes) +
         perf::frame(perf::kBodyFrame, kChannel, kBody);
}

/// A connection without a socket: what is written arrives in the next turn, what the broker sends
/// is taken at once.
class Wire final : public OutboundPort, public TurnHook {
 public:
  Wire(Broker& broker, Shard& shard, const SessionSettings& settings) : shard_(shard) {
    Connection::Peer peer{"127.0.0.1", 40000, 5672, true, nullptr};
    connection_ = Connection::create(broker.queue_shard(shard.id().value), broker.access(),
                                     settings, peer, *this, broker.connections());
  }
  void offer(ByteSpan bytes) {
    if (connection_->on_bytes(bytes) != bytes.size()) std::abort();
    request_flush();
  }
  Shard& shard() { return shard_; }
  OutboundBuffer& outbound() override { return outbound_; }
  void request_flush() override { shard_.at_turn_end(TurnStage::connections, *this); }
  void set_reading(bool) override {}
  void close_after_flush() override { std::abort(); }
  void abort() override { std::abort(); }
  void on_turn_end() override {
    ByteSpan bytes = outbound_.unsent();
    if (bytes.empty()) return;
    if (counting) count(bytes);
    outbound_.consume(bytes.size());
    connection_->on_sent();
  }
  /// Steps over the frames as a client would, and counts deliveries.
  void count(ByteSpan bytes) {
    for (size_t at = 0; at < bytes.size();) {
      const char* frame = reinterpret_cast<const char*>(bytes.data() + at);
      if (frame[0] == perf::kMethodFrame &&
          perf::load32(frame + perf::kFrameHead) == perf::kBasicDeliver) {
        ++delivered;
        tag = perf::load64(frame + kDeliverTagAt);
      }
      at += perf::load32(frame + 3) + perf::kFrameOverhead;
    }
  }
  bool counting = false;
  uint64_t delivered = 0, tag = 0;

 private:
  Shard& shard_;
  OutboundBuffer outbound_;
  std::unique_ptr<Connection> connection_;
};

struct Path {
  explicit Path(const Kind& which)
      : kind(which),
        durable(kind.durable),
        hop(kind.name == "hop"),
        shard(ShardId(0), clock),
        other(ShardId(1), clock) {
    StoreOptions options;
    options.data_dir = "/d";
    auto opened = open_manual_store(options, files);
    if (!opened) std::abort();
    store = std::move(*opened);
    auto run = [impl = &store->impl()](Task task) { impl->store_thread.run(std::move(task)); };
    store->impl().databases.definitions = std::make_unique<sim::SimDefinitionStore>(disk, run);
    store->impl().databases.due =
        std::make_shared<DueStoreCore>(std::make_unique<sim::SimDueTable>(), run);
    BrokerOptions broker_options;
    broker_options.shards_share_thread = true;
    broker_options.stop_timeout_ms = 0;
    std::vector<Shard*> shards{&shard};
    if (hop) shards.push_back(&other);
    auto made = Broker::open(broker_options, *store, clock, shards);
    if (!made) std::abort();
    broker = std::move(*made);
    if (!broker->start()) std::abort();
    settings.handshake_timeout_ms = 0x7fffffff;
    Shard& to = hop ? other : shard;  // with two shards, the first queue lives on the second one
    run_as_shard(shard, [&] { publisher = std::make_unique<Wire>(*broker, shard, settings); });
    run_as_shard(to, [&] { consumer = std::make_unique<Wire>(*broker, to, settings); });
    log_in(*publisher);
    log_in(*consumer);
    if (kind.is_protected) protect();
    declare_and_consume("path", "c", arguments_of(kind));
    if (kind.fate == Fate::dead) declare_and_consume("dead", "d", {});
    consumer->counting = true;
    auto message =
        perf::encode_publish("", "path", durable, "a 16-byte body..", 131072, kind.groups);
    for (uint64_t i = 0; i < kBatch; ++i) {
      if (kind.groups) perf::store64(&message.bytes[message.blanks.key], i % kKeys);
      batch += kind.name == "varied" ? publish_with_id(i) : message.bytes;
    }
    const std::string rejection =
        method_frame(1, 60, 90, Encoder().u64(0).u8(kind.fate != Fate::dead).bytes);
    for (uint64_t i = 0; i < kind.failures_in(kBatch); ++i) rejections += rejection;
  }
  ~Path() {
    run_as_shard(shard, [&] { publisher.reset(); });
    run_as_shard(consumer->shard(), [&] { consumer.reset(); });
    broker.reset();
  }
  void log_in(Wire& wire) {
    tell(wire, std::string("AMQP\0\0\x09\x01", 8));
    Encoder start_ok;
    start_ok.raw(perf::encode_table({}))
        .short_string("PLAIN")
        .long_string(std::string("\0guest\0guest", 12))
        .short_string("en_US");
    tell(wire, method_frame(0, 10, 11, start_ok.bytes));
    tell(wire, method_frame(0, 10, 31, Encoder().u16(2047).u32(131072).u16(0).bytes));
    tell(wire, method_frame(0, 10, 40, Encoder().short_string("/").short_string("").u8(0).bytes));
    tell(wire, method_frame(1, 20, 10, Encoder().short_string("").bytes));
  }
  void protect() {
    RetryRuleOperations& rules = *broker->management().retry_rules;
    const Login login{.user = "guest"};
    const auto plan = rules.plan_protection(login, {"/", "", "^pa"});
    if (!plan) give_up("the queue cannot be protected");
    rules.put(login, plan->rule, [](const auto& stored) {
      if (!stored) give_up("the rule was refused");
    });
    tell(*publisher, "");
  }
  void declare_and_consume(std::string_view queue, std::string_view tag,
                           const Arguments& arguments) {
    Encoder declare, consume;
    declare.u16(0).short_string(queue).u8(durable ? 2 : 0).raw(perf::encode_table(arguments));
    tell(*publisher, method_frame(1, 50, 10, declare.bytes));
    consume.u16(0)
        .short_string(queue)
        .short_string(tag)
        .u8(durable ? 0 : 2)
        .raw(perf::encode_table({}));
    tell(*consumer, method_frame(1, 60, 20, consume.bytes));
  }
  /// Bytes for the broker, then turns until all is quiet.
  void tell(Wire& wire, std::string_view bytes) {
    run_as_shard(wire.shard(), [&] { wire.offer(as_bytes(bytes)); });
    constexpr int kTurns = 20;
    for (int i = 0; i < kTurns; ++i) pump();
  }
  void pump() {
    shard.run_turn_for_test();
    other.run_turn_for_test();
    store->impl().barrier->run_round(true);
    store->impl().store_thread.run_queued();
  }
  void acknowledge() {
    std::string acks;
    for (; acked + kAckEvery <= consumer->tag; acked += kAckEvery) {
      acks += method_frame(1, 60, 80, Encoder().u64(acked + kAckEvery).u8(1).bytes);
    }
    if (!acks.empty()) run_as_shard(consumer->shard(), [&] { consumer->offer(as_bytes(acks)); });
  }

  /// Takes the batch that has just been published to its end.
  void work_off_batch() {
    const uint64_t first = acked + 1, failures = kind.failures_in(kBatch);
    pump_until_tag(acked + kBatch);
    if (failures > 0) reject_from(first);
    if (kind.fate == Fate::retried) {
      pump();
      pump();
      if (consumer->tag != acked + kBatch) give_up("a retry did not wait");
      clock.advance_ms(kRetryDelayMs + 1);
    }
    acked += kBatch + failures;
    pump_until_tag(acked);
    const std::string ack = method_frame(1, 60, 80, Encoder().u64(acked).u8(1).bytes);
    run_as_shard(shard, [&] { consumer->offer(as_bytes(ack)); });
    pump();
  }
  /// The frames are made in advance, so that the client's work adds next to nothing to the count.
  void reject_from(uint64_t tag) {
    constexpr size_t kTagAt = perf::kFrameHead + 4, kFrameBytes = perf::kFrameOverhead + 13;
    for (size_t at = kTagAt; at < rejections.size(); at += kFrameBytes, tag += kind.fails_every)
      perf::store64(&rejections[at], tag);
    run_as_shard(shard, [&] { consumer->offer(as_bytes(rejections)); });
  }
  void pump_until_tag(uint64_t tag) {
    constexpr int kTurnsMax = 1000;
    for (int turns = 0; consumer->tag < tag; ++turns) {
      if (turns == kTurnsMax) give_up("a delivery is missing");
      pump();
    }
  }

  const Kind& kind;
  const bool durable, hop;
  ManualClock clock;
  FaultyFileSystem files;
  sim::DefinitionDisk disk;
  std::unique_ptr<Store> store;
  Shard shard, other;
  SessionSettings settings;
  std::unique_ptr<Broker> broker;
  std::unique_ptr<Wire> publisher, consumer;
  std::string batch, rejections;
  uint64_t acked = 0;
};

}  // namespace

/// What the instruction count counts. Not inlined, and with a name of its own for callgrind.
extern "C" [[gnu::noinline]] void tarry_measured_path(void* path, uint64_t messages) {
  auto& p = *static_cast<Path*>(path);
  for (uint64_t sent = 0; sent < messages; sent += kBatch) {
    run_as_shard(p.shard, [&p] { p.publisher->offer(as_bytes(p.batch)); });
    p.shard.run_turn_for_test();
    if (p.hop) {
      p.other.run_turn_for_test();
      p.shard.run_turn_for_test();  // hears that they were taken
    }
    if (p.kind.commits) {
      p.work_off_batch();
    } else if (p.durable) {
      p.acknowledge();
    }
  }
}

int main(int argc, char** argv) {
  const std::string name = argc > 1 ? argv[1] : "";
  const Kind* kind = std::ranges::find(kKinds, name, &Kind::name);
  if (argc != 3 || kind == std::end(kKinds)) {
    std::string names;
    for (const Kind& one : kKinds) names.append(names.empty() ? "" : "|").append(one.name);
    std::fprintf(stderr, "usage: path_bench %s MESSAGES\n", names.c_str());
    return 2;
  }
  uint64_t messages = (std::strtoull(argv[2], nullptr, 10) + kBatch - 1) / kBatch * kBatch;
  Path path(*kind);
  tarry_measured_path(&path, kBatch * 20);  // buffers have their size, what is looked up is known
  constexpr int kQuiet = 20;
  for (int i = 0; i < kQuiet; ++i) path.pump();
  uint64_t before = path.consumer->delivered;
  auto start = std::chrono::steady_clock::now();
  tarry_measured_path(&path, messages);
  double ns =
      std::chrono::duration<double, std::nano>(std::chrono::steady_clock::now() - start).count();
  for (int i = 0; i < kQuiet; ++i) path.pump();
  uint64_t delivered = path.consumer->delivered - before;
  std::printf("{\"kind\":\"%s\",\"messages\":%llu,\"delivered\":%llu,\"ns_per_message\":%.1f}\n",
              name.c_str(), static_cast<unsigned long long>(messages),
              static_cast<unsigned long long>(delivered), ns / static_cast<double>(messages));
  return delivered == messages + kind->failures_in(messages) ? 0 : 1;
}
