#include "storage/replication/replica.h"

#include <algorithm>
#include <utility>

#include "storage/files/data_directory.h"
#include "storage/replication/loss_mark.h"
#include "storage/rocksdb/definition_reader.h"
#include "storage/rocksdb/rocks_check.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/storage/store_error.h"

namespace tarry {
namespace {

constexpr int64_t kFollowerLazySyncMs = 100, kFollowerRetryMs = 50, kTroubleRetryMs = 2000;
constexpr int64_t kFollowerWipeStepMs = 10;
constexpr uint64_t kFollowerUnsyncedBytesMax = uint64_t{8} << 20;
constexpr size_t kContinuedChangeBytesMax = size_t{2} << 30;
constexpr int64_t kScrubPauseMs = 25, kScrubStepBytes = int64_t{256} << 10;
constexpr int64_t kScrubPassMs = int64_t{24} * 3'600'000;

}  // namespace

Result<std::unique_ptr<Replica>, ReplicaFailure> open_replica(const StoreOptions& options,
                                                              FileSystem& files,
                                                              const Clock& clock) {
  return ReplicaStore::open(options, files, clock, false);
}

Result<std::unique_ptr<Replica>, ReplicaFailure> ReplicaStore::open(const StoreOptions& options,
                                                                    FileSystem& files,
                                                                    const Clock& clock,
                                                                    bool manual) {
  std::string why;
  auto lock = take_data_directory(options.data_dir, files, &why);
  if (!lock) return ReplicaFailure{lock.error(), why.empty() ? lock.error().message() : why};
  std::unique_ptr<ReplicaStore> replica(
      new ReplicaStore(options, files, clock, std::move(*lock), manual));
  if (const auto loaded = replica->load(!manual); !loaded) return loaded.error();
  return std::unique_ptr<Replica>(std::move(replica));
}

ReplicaStore::ReplicaStore(const StoreOptions& options, FileSystem& files, const Clock& clock,
                           std::unique_ptr<FileLock> lock, bool manual)
    : clock_(clock),
      lock_(std::move(lock)),
      disk_(std::make_unique<ReplicaDisk>(options, files, manual, [this] { acknowledge(); })),
      segments_(*disk_),
      bodies_(*disk_),
      scrub_(*disk_, segments_, bodies_),
      wipe_(*disk_, segments_),
      next_scrub_pass_(clock.steady_now().plus_ms(kScrubPassMs)) {}

ReplicaStore::~ReplicaStore() {
  if (disk_) (void)ReplicaStore::close();
}

std::shared_ptr<void> ReplicaStore::close() {
  ReplicaStore::leave();
  definitions_.reset();
  // What it cannot write was not acknowledged.
  const bool flushed = disk_->flush().empty();
  if (disk_->finish() && flushed && loaded_) write_inventory();
  disk_.reset();  // It calls back, so it ends before the other members.
  return std::make_shared<std::map<SegmentKey, ReplicaSegments::Segment>>(
      std::move(segments_.all()));
}

/// The next start can then tell a damaged end from a torn one. Without it, that start only knows
/// as much as after a crash.
void ReplicaStore::write_inventory() {
  std::map<SegmentKey, uint32_t> held;
  for (const auto& [key, segment] : segments_.all()) {
    if (segment.files->records().on_disk() && (segment.extent.sealed || segment.ends_with_record))
      held.emplace_hint(held.end(), key, segment.extent.records_end);
  }
  (void)Inventory::write_held(disk_->files(), disk_->options().data_dir, held,
                              disk_->barrier().journal().written_ends());
}

Result<void, ReplicaFailure> ReplicaStore::check_definitions(const Inventory& inventory) {
  const StoreOptions& options = disk_->options();
  if (const auto present = check_definitions_present(disk_->files(), options.data_dir); !present)
    return ReplicaFailure{present.error().code, present.error().text};
  const RocksOptions database{.directory = options.data_dir + "/" + kRocksDirectoryName,
                              .durability = options.durability,
                              .files_max = options.database_files_max,
                              .fingerprint = inventory.definitions()};
  const auto stored = read_definitions(database);
  if (!stored) return ReplicaFailure{stored.error().code, stored.error().text};
  definitions_.emplace(database, *stored);
  return {};
}

Result<void, ReplicaFailure> ReplicaStore::load(bool with_definitions) {
  constexpr int64_t kScrubbedAtStartBytes = int64_t{128} << 20;
  const auto failed = [](std::string text) {
    return ReplicaFailure{make_error_code(boost::system::errc::io_error), std::move(text)};
  };
  FileSystem& files = disk_->files();
  Barrier& barrier = disk_->barrier();
  const std::string& data_dir = disk_->options().data_dir;
  const auto inventory = Inventory::read(files, data_dir);
  if (!inventory) return failed(read_failure_text(data_dir + "/inventory", inventory.error()));
  if (with_definitions) {
    if (auto checked = check_definitions(*inventory); !checked) return checked;
  }
  const auto journal = barrier.load_journal(*inventory, disk_->options().accept_journal_loss);
  if (!journal) {
    // The advice for a single broker does not apply, because a follower copies everything again.
    const std::string& text = journal.error().text;
    return ReplicaFailure{journal.error().code, text.substr(0, text.find("; restore "))};
  }
  for (const std::string& finding : journal->damage) log_for("storage")->error("{}", finding);
  SegmentSurvey survey(files, data_dir, barrier.journal().index(), !journal->damage.empty());
  auto found = survey.run();
  if (!found) return ReplicaFailure{found.error().code, found.error().text};
  if (std::string failure = bodies_.load(); !failure.empty()) return failed(std::move(failure));

  // This start tidies up, so the next one would not find the damage again.
  const bool lost = renew_manifest(*found) || !journal->damage.empty();
  // A hole that the manifest does not miss lies behind the stamp, where a power cut can leave one.
  if (!lost && status_.stamp != Stamp{}) {
    for (SurveyedSegment& one : *found) one.damaged = false;
  }
  const auto has_loss = mark_losses(files, data_dir, *inventory, *found, lost);
  if (!has_loss) return failed(has_loss.error());

  remove_leftovers(files, data_dir);
  if (std::string failure = barrier.begin_inventory(); !failure.empty())
    return failed(std::move(failure));
  // If this fails, each comparison tries again, and tells the leader why it cannot take changes.
  if (definitions_) (void)definitions_->open();
  bool damaged = *has_loss || std::ranges::any_of(*found, &SurveyedSegment::damaged);
  if (std::string failure = segments_.load(std::move(*found), survey.queue_directories());
      !failure.empty())
    return failed(std::move(failure));
  barrier.enable_journal();
  barrier.begin_cleaning();
  (void)disk_->flush();  // The same holds for this.
  barrier.check_free_space();
  damaged |= scrub_.step(kScrubbedAtStartBytes);
  status_.damaged = damaged;
  loaded_ = true;
  return {};
}

bool ReplicaStore::renew_manifest(const std::vector<SurveyedSegment>& found) {
  Manifest::Ends ends;
  for (const SurveyedSegment& one : found) {
    if (std::ranges::none_of(one.files, &PartFile::counts) && !one.retired) continue;
    ends[{one.key, false}] = one.retired ? UINT32_MAX : one.extent.records_end;
    ends[{one.key, true}] = one.retired ? UINT32_MAX : one.extent.acks_end;
  }
  Journal& journal = disk_->barrier().journal();
  const uint64_t definitions = definitions_ ? definitions_->sequence() : 0;
  const Manifest::Verdict verdict =
      journal.manifest().check(disk_->options().data_dir, journal.index(), ends, definitions);
  for (const std::string& loss : verdict.losses)
    log_for("storage")->error("{}, so this node will repair that from the leader", loss);
  std::erase_if(ends, [](const auto& one) {
    return one.second == UINT32_MAX || one.second <= kFileHeaderBytes;
  });
  status_.stamp = verdict.stamp;
  disk_->barrier().begin_manifest({verdict.stamp, definitions}, std::move(ends));
  return !verdict.losses.empty();
}

Replica::Status ReplicaStore::status() const {
  const std::lock_guard lock(status_mutex_);
  Status status = status_;
  status.disk_alarm = disk_->barrier().alarm().on();
  return status;
}

void ReplicaStore::follow(std::shared_ptr<ChangeChannel> leader, uint64_t epoch,
                          bool keeps_originals) {
  leave();
  epoch_ = epoch;
  keeps_originals_ = keeps_originals;
  leader_ = std::move(leader);
  writer_.emplace(*leader_);
  begin_comparison();
}

void ReplicaStore::leave() {
  writer_.reset();
  leader_.reset();
  marks_.clear();
  received_position_ = marked_position_ = 0;
  const std::lock_guard lock(status_mutex_);
  status_.live = false;
}

void ReplicaStore::begin_comparison(std::string failure) {
  marks_.clear();
  continued_.clear();
  received_position_ = marked_position_ = 0;
  scrub_.interrupt();
  const auto note = [&failure](std::string another) {
    if (failure.empty()) failure = std::move(another);
  };
  if (definitions_) note(definitions_->write());
  note(disk_->flush());
  // The trouble ends only well above the mark at which it begins.
  Barrier& barrier = disk_->barrier();
  if (status_.trouble.empty() ? barrier.alarm().refuses_appends() : barrier.alarm().on())
    note(barrier.alarm().reason());

  writer_->begin(ChangeFrameType::holdings, ++comparison_);
  if (definitions_) note(definitions_->begin_comparison(*writer_));
  segments_.begin_comparison(*writer_);
  bodies_.begin_comparison(*writer_);
  wipe_.begin_comparison(*writer_);
  // A leader of version 0.21 fetches and replaces ack logs only after these two entries.
  writer_->add({.kind = ChangeKind::answers_fetches});
  writer_->add({.kind = ChangeKind::replaces_acks});
  writer_->add({.kind = ChangeKind::holdings_end}, as_bytes(failure));
  writer_->send();
  writer_->begin(ChangeFrameType::ack, comparison_);

  next_comparison_ = clock_.steady_now().plus_ms(kTroubleRetryMs);
  refusing_since_.reset();
  if (failure.empty() && !status_.trouble.empty())
    log_for("storage")->warn("this node can store the leader's changes again");
  if (!failure.empty() && status_.trouble.empty())
    log_for("storage")->error("this node cannot store the leader's changes: {}", failure);
  const std::lock_guard lock(status_mutex_);
  status_.live = false;
  status_.trouble = std::move(failure);
}

HeldFrame ReplicaStore::hold(ByteSpan frame) {
  constexpr size_t kLargeFrameBytes = size_t{64} << 10, kLargeFramesMax = 32;
  if (frame.size() >= kLargeFrameBytes) {
    for (const HeldFrame& unused : large_frames_) {
      if (unused.use_count() > 1) continue;
      unused->assign(frame.begin(), frame.end());
      return unused;
    }
  }
  auto held = std::make_shared<std::vector<std::byte>>(frame.begin(), frame.end());
  if (frame.size() >= kLargeFrameBytes && large_frames_.size() < kLargeFramesMax)
    large_frames_.push_back(held);
  return held;
}

std::string ReplicaStore::receive(ByteSpan frame) {
  if (!writer_) return "this node follows no leader";
  const HeldFrame held = hold(frame);
  ChangeFrameReader reader(*held);
  const ChangeFrameHead& head = reader.head();
  const bool is_known =
      head.type == ChangeFrameType::changes || head.type == ChangeFrameType::again;
  if (!reader.malformed() && is_known && head.comparison != comparison_) return {};
  Change change;
  for (ByteSpan payload; is_known && reader.next(change, payload);) {
    if (keeps_originals_ && !change.has(Change::kAckLog) && change.kind != ChangeKind::replace_acks)
      change.flags |= Change::kKeepOriginal;
    has_unstamped_ = true;
    Applied problem = apply(change, payload, held);
    // A follower in trouble goes on with the other removals, and tries this one again later.
    if (!problem || (!problem->malformed && !status_.trouble.empty())) continue;
    if (!problem->malformed) {
      begin_comparison(std::move(problem->text));
      return {};
    }
    leave();
    return problem->text;
  }
  if (reader.malformed() || !is_known) {
    leave();
    return "the leader sent a malformed frame";
  }
  if (head.type == ChangeFrameType::again) {
    begin_comparison();
  } else if (status_.live && head.position != 0) {
    received_position_ = head.position;
    urgent_ |= head.urgent;
    if (!std::exchange(has_unstamped_, false)) return {};  // A stamp would cost a sync.
    const std::lock_guard lock(status_mutex_);
    status_.stamp = {epoch_, head.position};
  }
  return {};
}

Applied ReplicaStore::apply(const Change& change, ByteSpan payload, const HeldFrame& frame) {
  const bool is_removal = change.kind == ChangeKind::remove_segment ||
                          change.kind == ChangeKind::remove_queue ||
                          change.kind == ChangeKind::remove_body;
  if (!status_.trouble.empty() && !is_removal)
    return malformed_change("a change that this node has said it cannot store");
  if (continued_.empty() && !change.has(Change::kContinued))
    return apply_whole(change, payload, frame);
  if (change.kind == ChangeKind::write) return malformed_change("a write in several pieces");
  if (continued_.size() > kContinuedChangeBytesMax) return malformed_change("an endless change");
  continued_.insert(continued_.end(), payload.begin(), payload.end());
  if (change.has(Change::kContinued)) return {};
  return apply_whole(change, std::exchange(continued_, {}), frame);
}

Applied ReplicaStore::apply_whole(const Change& change, ByteSpan payload, const HeldFrame& frame) {
  switch (change.kind) {
    case ChangeKind::write:
    case ChangeKind::cut:
    case ChangeKind::footer:
    case ChangeKind::punch:
    case ChangeKind::stage_acks:
    case ChangeKind::replace_acks:
    case ChangeKind::remove_segment:
    case ChangeKind::remove_queue:
      return segments_.apply(change, payload, frame);
    case ChangeKind::begin_wipe:
    case ChangeKind::wipe_records:
    case ChangeKind::end_wipe:
      return wipe_.apply(change, payload);
    case ChangeKind::body:
      return bodies_.write(change, payload);
    case ChangeKind::remove_body:
      return bodies_.remove(change);
    case ChangeKind::replace_buckets:
      if (definitions_ && keeps_originals_) {
        if (Applied problem =
                disk_problem(definitions_->set_aside(disk_->files(), disk_->options().data_dir)))
          return problem;
      }
      [[fallthrough]];
    case ChangeKind::definitions:
      return definitions_ ? definitions_->apply(change, payload) : Applied{};
    case ChangeKind::definitions_compared:
      return disk_problem(definitions_ ? definitions_->end_comparison() : "");
    case ChangeKind::fetch_records:
    case ChangeKind::fetch_body:
      return answer_fetch(change, payload);
    case ChangeKind::sync:
      return disk_problem(disk_->flush());
    case ChangeKind::compared: {
      segments_.end_comparison();
      remove_copy_mark(disk_->files(), disk_->options().data_dir);  // It has the leader's data.
      if (status_.damaged) {
        if (Applied problem = disk_problem(disk_->flush())) return problem;
        clear_loss_mark(disk_->files(), disk_->options().data_dir);
        log_for("storage")->info("the leader has repaired this node's data");
      }
      keeps_originals_ = false;
      const std::lock_guard lock(status_mutex_);
      status_ = {.live = true, .damaged = false, .trouble = {}, .stamp = status_.stamp};
      return {};
    }
    default:
      return malformed_change("a change of an unknown kind");
  }
}

Applied ReplicaStore::answer_fetch(const Change& change, ByteSpan payload) {
  const uint32_t wanted = payload.size() == sizeof wanted ? load_le<uint32_t>(payload.data()) : 0;
  if (wanted == 0 || wanted > kFetchedBytesMax) return malformed_change("a bad fetch");
  const std::vector<std::byte> bytes = change.kind == ChangeKind::fetch_body
                                           ? bodies_.fetch(change, wanted)
                                           : segments_.fetch(change, wanted);
  writer_->begin(ChangeFrameType::fetched, comparison_);
  writer_->add(change, bytes);
  writer_->send();
  writer_->begin(ChangeFrameType::ack, comparison_);
  return {};
}

void ReplicaStore::acknowledge() {
  segments_.on_durable();
  uint64_t position = 0;
  for (; !marks_.empty() && disk_->is_durable(marks_.front().batch); marks_.pop_front())
    position = marks_.front().position;
  if (position != 0 && writer_) writer_->send(position);
}

/// Returns true if the journal wants another round soon.
bool ReplicaStore::write(SteadyTime now) {
  if (std::string failure = definitions_ ? definitions_->write() : ""; !failure.empty()) {
    if (writer_) begin_comparison(std::move(failure));
    return false;
  }
  if (received_position_ > marked_position_) {
    marked_position_ = received_position_;
    marks_.push_back({disk_->mark(), marked_position_});
    disk_->barrier().reach(status_.stamp);
    if (definitions_) disk_->barrier().set_definitions_sequence(definitions_->sequence());
  }
  if (now < next_attempt_) return false;
  const bool sync = std::exchange(urgent_, false) ||
                    disk_->unsynced_bytes() >= kFollowerUnsyncedBytesMax ||
                    (unsynced_since_ && now >= unsynced_since_->plus_ms(kFollowerLazySyncMs));
  const bool wants_more = disk_->round(sync);
  if (!disk_->has_unsynced()) {
    unsynced_since_.reset();
  } else if (sync) {
    next_attempt_ = now.plus_ms(kFollowerRetryMs);
    urgent_ = true;
  } else if (!unsynced_since_) {
    unsynced_since_ = now;
  }
  return wants_more;
}

/// A single failed write or sync only delays the acknowledgement.
void ReplicaStore::watch_disk(SteadyTime now) {
  constexpr int64_t kPatienceMs = 500;
  Barrier& barrier = disk_->barrier();
  if (!status_.trouble.empty()) {
    if (now >= next_comparison_) begin_comparison();
  } else if (!barrier.alarm().refuses_appends()) {
    refusing_since_.reset();
  } else if (!refusing_since_) {
    refusing_since_ = now;
  } else if (now >= refusing_since_->plus_ms(kPatienceMs) ||
             disk_->unsynced_bytes() > 4 * kFollowerUnsyncedBytesMax) {
    begin_comparison(barrier.alarm().reason());
  }
}

void ReplicaStore::scrub(SteadyTime now) {
  if (now < next_scrub_) return;
  next_scrub_ = now.plus_ms(kScrubPauseMs);
  if (scrub_.finished() && now >= next_scrub_pass_) {
    next_scrub_pass_ = now.plus_ms(kScrubPassMs);
    scrub_.begin_pass();
  }
  if (!scrub_.step(kScrubStepBytes)) return;
  begin_comparison();
  const std::lock_guard lock(status_mutex_);
  status_.damaged = true;
}

void ReplicaStore::wipe(SteadyTime now) {
  const std::optional<Change> ended = wipe_.step(now, definitions_ ? &*definitions_ : nullptr);
  if (!ended || !writer_) return;
  writer_->begin(ChangeFrameType::holdings, comparison_);
  writer_->add(*ended);
  writer_->send();
  writer_->begin(ChangeFrameType::ack, comparison_);
}

int64_t ReplicaStore::work() {
  constexpr int64_t kSecondMs = 1000;
  const SteadyTime now = clock_.steady_now();
  const bool wants_more = write(now);
  if (now >= next_second_) {
    next_second_ = now.plus_ms(kSecondMs);
    disk_->each_second();
    segments_.each_second();
    if (!disk_->has_unsynced()) large_frames_.clear();
  }
  if (writer_) watch_disk(now);
  if (status_.live) scrub(now);
  wipe(now);
  if (wants_more) return 1;
  if (wipe_.has_work()) return kFollowerWipeStepMs;
  return disk_->has_unsynced() || (status_.live && !scrub_.finished()) ? kScrubPauseMs
                                                                       : kSecondMs / 4;
}

}  // namespace tarry
