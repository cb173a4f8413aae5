#include <algorithm>
#include <memory>
#include <string>
#include <vector>

#include "fuzz/storage_fuzz.h"
#include "storage/offline/inspect.h"
#include "storage/offline/journal_snapshot.h"
#include "storage/store_impl.h"
#include "support/faulty_file_system.h"
#include "support/journal_sizes.h"
#include "support/manual_clock.h"
#include "tarrymq/runtime/clock.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/shard.h"
#include "tarrymq/storage/message_log.h"
#include "tarrymq/storage/store_error.h"
#include "tarrymq/storage/store_shard.h"

namespace {

using namespace tarry;

constexpr JournalFileName kName{.sequence = 1, .seed = 0x5eed};
constexpr uint8_t kRepairHeads = 1, kRepairPayloads = 2, kStoppedCleanly = 4, kKill = 8;

/// Gives each record the checksums that make its fields count.
void repair_journal(std::span<std::byte> bytes, bool payloads) {
  for (size_t at = 0; at + kJournalHeadBytes <= bytes.size();) {
    JournalRecord record = decode_journal_head(&bytes[at]);
    const std::span<std::byte> rest = bytes.subspan(at + kJournalHeadBytes);
    const std::span<std::byte> payload =
        rest.first(std::min<size_t>(rest.size(), record.payload_bytes));
    if (payloads) fuzz::correct_checksums(payload, record.ack_log, record.incarnation);
    // A stream is read up to its last offset, so a high one would only cost time and memory.
    record.offset &= UINT16_MAX;
    record.segment.number &= INT32_MAX;  // new segments need higher numbers
    record.payload_checksum = journal_payload_checksum(payload);
    encode_journal_head(&bytes[at], record);
    seal_journal_head(&bytes[at], kName.seed, static_cast<uint32_t>(at));
    at += record.bytes();
  }
}

/// One run of the broker on the log.
class BrokerRun {
 public:
  explicit BrokerRun(FileSystem& files) {
    StoreOptions options;
    options.data_dir = "/d";
    options.disk_free_min_bytes = 0;
    options.journal = kTinyJournal;
    options.defer_writing = true;
    auto store = open_manual_store(options, files);
    if (!store) {
      FUZZ_CHECK(store.error() == make_error_code(StoreError::wrong_format));
      return;
    }
    store_ = std::move(*store);
    store_shard_ = std::make_unique<StoreShard>(*store_, shard_);
    MessageLog::Options log_options;
    log_options.directory = fuzz::kLogDirectory;
    log_options.queue_id = fuzz::kQueueId;
    log_options.see_dying = [this](const RecoveredDying&) { ++dying_count_; };
    auto log = MessageLog::open(*store_shard_, log_options);
    if (!log) return;
    log_ = std::move(*log);
    FUZZ_CHECK(store_->begin_writing().empty());
  }

  bool refused() const { return !log_; }
  size_t waiting() const { return log_->recovered_parked().size() + dying_count_; }

  /// Takes all ready messages without settling them.
  std::vector<std::string> read() {
    for (const RecoveredPark& parked : log_->recovered_parked())
      (void)log_->park_error(parked.position);
    std::vector<std::string> bodies;
    for (int turn = 0; turn < 1000 && log_->fresh_count() > 0; ++turn) {
      Fetched fetched;
      const Fetch got = log_->peek(fetched);
      if (got == Fetch::none) break;
      if (got == Fetch::ok) {
        bodies.emplace_back(as_text(fetched.record.body.bytes()));
        log_->take();
      }
      work();
    }
    return bodies;
  }

  void write(const std::string& body) {
    RecordParts parts;
    parts.persistent = true;
    parts.body = as_bytes(body);
    FUZZ_CHECK(log_->append(parts).has_value());
    bool durable = false;
    store_shard_->when_durable([&durable] { durable = true; });
    for (int turn = 0; turn < 10 && !durable; ++turn) work();
    FUZZ_CHECK(durable);
  }

 private:
  void work() {
    shard_.run_turn_for_test();
    store_->impl().barrier->run_round(true);
    store_->impl().store_thread.run_queued();
    shard_.run_turn_for_test();
  }

  ManualClock clock_;
  Shard shard_{ShardId{1}, clock_};
  std::unique_ptr<Store> store_;
  std::unique_ptr<StoreShard> store_shard_;
  std::unique_ptr<MessageLog> log_;
  size_t dying_count_ = 0;
};

}  // namespace

/// The input is a byte of flags, two bytes with the length of a segment's file, that file without
/// its header, and a journal file. Unless the start is refused, the log must take new messages, the
/// journal file must be retired, and the next start must find the same messages.
extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  static const bool quiet = set_log_level("off");
  FUZZ_CHECK(quiet);
  if (size < 3) return 0;
  const uint8_t flags = data[0];
  const ByteSpan in = fuzz::input(data, size);
  const ByteSpan segment =
      in.subspan(3, std::min<size_t>(size - 3, load_le<uint16_t>(in.data() + 1)));
  std::vector<std::byte> journal(segment.end(), in.end());
  if ((flags & kRepairHeads) != 0) repair_journal(journal, (flags & kRepairPayloads) != 0);

  auto files = std::make_unique<FaultyFileSystem>();
  const std::string path = "/d/journal/" + kName.text();
  fuzz::put_file(*files, path, journal);
  FUZZ_CHECK(!files->make_directory("/d/queues"));
  if (!segment.empty()) fuzz::put_stream(*files, segment, false, true);
  if ((flags & kStoppedCleanly) != 0)
    FUZZ_CHECK(!Inventory::write(*files, "/d", "", {{kName.text(), journal.size()}}));
  JournalSnapshot snapshot(*files, "/d");
  (void)inspect_log(*files, fuzz::kLogDirectory,
                    {.snapshot = &snapshot, .queue_id = fuzz::kQueueId});

  std::vector<std::string> bodies;
  size_t waiting = 0;
  std::unique_ptr<FaultyFileSystem> killed;
  {
    BrokerRun first(*files);
    if (first.refused()) return 0;
    waiting = first.waiting();
    bodies = first.read();
    std::vector<std::string> written;
    while (written.empty() || files->exists(path)) {
      FUZZ_CHECK(written.size() < 500);
      first.write(written.emplace_back(std::to_string(written.size()) + std::string(300, 'x')));
    }
    const std::vector<std::string> found = first.read();
    // A start believes a trailer, so a wrong count or unknown content behind it stops the reader.
    FUZZ_CHECK(found == written || as_text(in).find("TMQFOOT") != std::string_view::npos);
    bodies.insert(bodies.end(), found.begin(), found.end());
    if ((flags & kKill) != 0) killed = files->clone();
  }
  if (killed) {
    files = std::move(killed);
    files->reboot(FaultyFileSystem::Survives::everything, 1);
  }
  BrokerRun second(*files);
  FUZZ_CHECK(!second.refused());
  FUZZ_CHECK(second.waiting() == waiting);
  FUZZ_CHECK(second.read() == bodies);
  return 0;
}
