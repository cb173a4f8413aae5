#include <algorithm>
#include <string>
#include <vector>

#include "fuzz/storage_fuzz.h"
#include "storage/offline/inspect.h"
#include "storage/store_impl.h"
#include "support/faulty_file_system.h"
#include "support/journal_sizes.h"
#include "support/manual_clock.h"
#include "tarrymq/runtime/clock.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/shard.h"
#include "tarrymq/storage/message_log.h"
#include "tarrymq/storage/store_shard.h"

namespace {

using namespace tarry;

struct Seen {
  uint64_t fresh = 0, parked = 0, dying = 0;
  std::vector<std::string> bodies;
};

/// Opens, reads all that is there, and closes as after kill -9.
Seen open_and_read(FaultyFileSystem& files) {
  ManualClock clock;
  StoreOptions options;
  options.data_dir = "/d";
  options.disk_free_min_bytes = 0;
  options.journal = kNoJournal;
  auto store = open_manual_store(options, files);
  FUZZ_CHECK(store.has_value());
  Shard shard(ShardId{1}, clock);
  StoreShard store_shard(**store, shard);
  MessageLog::Options log_options;
  log_options.directory = fuzz::kLogDirectory;
  log_options.queue_id = fuzz::kQueueId;
  Seen seen;
  log_options.see_dying = [&seen](const RecoveredDying&) { ++seen.dying; };
  auto log = MessageLog::open(store_shard, log_options);
  if (!log) return seen;
  seen.fresh = (*log)->fresh_count();
  seen.parked = (*log)->recovered_parked().size();
  for (const RecoveredPark& parked : (*log)->recovered_parked())
    (void)(*log)->park_error(parked.position);
  for (int turn = 0; turn < 10'000 && (*log)->fresh_count() > 0; ++turn) {
    Fetched fetched;
    const Fetch got = (*log)->peek(fetched);
    if (got == Fetch::ok) {
      seen.bodies.emplace_back(as_text(fetched.record.body.bytes()));
      (*log)->take();
    }
    shard.run_turn_for_test();
    (*store)->impl().barrier->run_round(true);
    (*store)->impl().store_thread.run_queued();
    shard.run_turn_for_test();
    if (got == Fetch::none) break;
  }
  return seen;
}

}  // namespace

/// Input: a byte of flags, two bytes that say how long the segment is, the segment behind its
/// header, the ack log behind its. Whatever is in them, the log opens or is put aside; and what the
/// first start made of it the second one finds.
extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  static const bool quiet = set_log_level("off");
  FUZZ_CHECK(quiet);
  if (size < 3) return 0;
  const ByteSpan in = fuzz::input(data, size);
  const bool repair = data[0] & 1, with_acks = data[0] & 2;
  const size_t segment_bytes = std::min<size_t>(size - 3, data[1] | data[2] << 8);
  FaultyFileSystem files;
  fuzz::put_stream(files, in.subspan(3, segment_bytes), false, repair);
  if (with_acks) fuzz::put_stream(files, in.subspan(3 + segment_bytes), true, repair);
  (void)inspect_log(files, fuzz::kLogDirectory);
  const Seen first = open_and_read(files);
  files.reboot(FaultyFileSystem::Survives::everything, 1);
  const Seen second = open_and_read(files);
  // What turned out to be damaged when it was read is gone for good.
  FUZZ_CHECK(first.bodies.size() <= first.fresh && second.bodies.size() <= second.fresh);
  FUZZ_CHECK(second.fresh <= first.fresh);
  if (first.bodies.size() == first.fresh) FUZZ_CHECK(second.fresh == first.fresh);
  FUZZ_CHECK(first.parked == second.parked);
  FUZZ_CHECK(first.dying == second.dying);
  FUZZ_CHECK(first.bodies == second.bodies);
  return 0;
}
