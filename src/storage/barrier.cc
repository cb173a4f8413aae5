#include "storage/barrier.h"

#include <algorithm>
#include <latch>
#include <utility>

#include "storage/out_of_room.h"
#include "storage/read_alarm.h"
#include "tarrymq/runtime/invariant.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

using std::chrono::milliseconds;
using std::chrono::steady_clock;

constexpr milliseconds kLazySync{120};  // with the shard's 20 ms and a round: within 200 ms
constexpr milliseconds kRetryPauseMax{1000};  // short, because publishers are blocked meanwhile
constexpr milliseconds kSpaceCheck{1000};
constexpr uint64_t kBytesPerSpaceCheck = 1u << 20;
constexpr uint64_t kChecksATrim = 10;
constexpr uint64_t kSyncedForPoolMax = 1u << 20;
constexpr milliseconds kDetachPatience{5000};
constexpr size_t kSyncFilesMax = 32;  // above: one syncfs

bool missing(const FileError& error) {
  return error == boost::system::errc::no_such_file_or_directory;
}
bool no_descriptor(const FileError& error) {
  return error.value() == EMFILE || error.value() == ENFILE;
}
bool no_room(const FileError& error) { return means_out_of_room(error) || no_descriptor(error); }

}  // namespace

Barrier::Barrier(FileSystem& files, Options options)
    : files_(files),
      options_(std::move(options)),
      open_files_(std::make_shared<OpenFiles>(options_.files_max / 2)) {
  if (!options_.manual) thread_ = std::thread([this] { thread_main(); });
}

Barrier::~Barrier() {
  if (!stopping_) (void)finish();
}

bool Barrier::finish() {
  {
    std::lock_guard lock(mutex_);
    stopping_ = true;
  }
  wake_.notify_one();
  if (thread_.joinable()) {
    thread_.join();
  } else {
    run_round(true);
  }
  return !lost_;
}

void Barrier::attach(BarrierLink& link) {
  std::lock_guard lock(mutex_);
  links_.push_back(&link);
}

void Barrier::submit(BarrierLink& link, std::unique_ptr<Submission> submission) {
  {
    std::lock_guard lock(mutex_);
    inbox_.push_back({&link, std::move(submission), {}});
  }
  wake_.notify_one();
}

bool Barrier::run(Task task) {
  {
    std::lock_guard lock(mutex_);
    if (stopping_) return false;
    inbox_.push_back({nullptr, nullptr, std::move(task)});
  }
  wake_.notify_one();
  return true;
}

void Barrier::detach(BarrierLink& link) {
  if (options_.manual) {
    run_round(true);
  } else {
    auto flush = std::make_unique<Submission>();
    flush->sync = flush->durable = true;
    submit(link, std::move(flush));
  }
  std::unique_lock lock(mutex_);
  auto idle = [&] {
    if (in_round_) return false;
    for (auto& item : inbox_) {
      if (item.link == &link) return false;
    }
    return link.outstanding.empty() || link.failing;  // the broker has waited for the disk already
  };
  if (!options_.manual && (!round_over_.wait_for(lock, kDetachPatience, idle) || link.failing)) {
    log_for("storage")->error(
        "stopping while the disk is failing ({}); unconfirmed messages may be lost", failure_);
  }
  round_over_.wait(lock, [&] { return !in_round_; });
  std::erase_if(inbox_, [&](const Incoming& item) { return item.link == &link; });
  std::erase(links_, &link);
  lost_ |= !link.outstanding.empty() || link.failing;
  for (auto* list : {&link.unwritten, &link.unsynced}) {
    for (auto& files : *list) files->drop();
  }
  link.outstanding.clear();
}

void Barrier::on_disk_alarm(std::function<void(bool, const std::string&)> listener) {
  std::lock_guard lock(mutex_);
  listener_ = std::move(listener);
}

bool Barrier::wait_for_work() {
  std::unique_lock lock(mutex_);
  bool lazy = std::any_of(links_.begin(), links_.end(),
                          [](const BarrierLink* l) { return l->anything_unsynced || l->failing; });
  milliseconds wait = lazy ? milliseconds(50) : kSpaceCheck;
  wake_.wait_for(lock, wait, [&] { return stopping_ || space_check_wanted_ || !inbox_.empty(); });
  return !stopping_;
}

void Barrier::thread_main() {
  while (wait_for_work()) {
    auto now = steady_clock::now();
    if (now >= next_space_check_) {
      next_space_check_ = now + kSpaceCheck;
      each_second();
    }
    run_round(false);
  }
  run_round(true);
}

void Barrier::each_second() {
  repairs_failure_ = repairs_.apply(files_);
  check_free_space();
  open_files_->sweep();
  options_.each_second();
  if (++space_checks_ % kChecksATrim == 0 || disk_alarm()) options_.pool->trim_idle();
  if (!disk_alarm()) return;
  std::lock_guard lock(mutex_);
  for (const BarrierLink* link : links_) link->wants_room();
}

void Barrier::finish_repairs(Repairs repairs) {
  (void)run([this, left = std::move(repairs)]() mutable {  // or else the next start makes them
    repairs_.take_over(std::move(left));
    repairs_failure_ = repairs_.apply(files_);
    update_alarm();
  });
}

void Barrier::check_free_space_soon() {
  std::lock_guard lock(mutex_);
  if (!std::exchange(space_check_wanted_, true)) wake_.notify_one();
}

void Barrier::check_free_space_now() {
  if (options_.manual) return check_free_space();
  const auto checked = std::make_shared<std::latch>(1);
  const bool queued = run([this, checked] {
    check_free_space();
    checked->count_down();
  });
  if (queued) checked->wait();
}

void Barrier::check_free_space() {
  bytes_since_check_ = 0;
  auto free = files_.free_bytes(options_.data_dir);
  // What is kept for later must not be what is missing.
  const bool scarce = any_failing_ || (free && *free < options_.disk_free_min_bytes +
                                                           options_.pool->bytes_kept_max());
  options_.pool->set_off(scarce);
  if (scarce) free = files_.free_bytes(options_.data_dir);
  if (free) {  // after an error the last answer stands
    free_bytes_ = *free;
    low_space_ = *free < options_.disk_free_min_bytes;
    no_space_ = *free < (options_.disk_free_min_bytes + 1) / 2;
  }
  update_alarm();
}

std::string Barrier::alarm_reason() {
  std::lock_guard lock(mutex_);
  return alarm_reason_;
}

void Barrier::set_definitions_failure(const std::string& failure) {
  (void)run([this, failure] {  // after finish() nobody asks for the alarm
    definitions_failure_ = failure;
    update_alarm();
  });
}

void Barrier::update_alarm() {
  std::string why = repairs_failure_.empty() ? definitions_failure_ : repairs_failure_;
  const bool on = low_space_ || any_failing_ || !why.empty();
  if (any_failing_) {
    why = failure_;
  } else if (low_space_) {
    why = std::to_string(free_bytes_) + " bytes are free on the disk of " + options_.data_dir +
          ", but disk_free_min_bytes is " + std::to_string(options_.disk_free_min_bytes);
  }
  {
    std::lock_guard lock(mutex_);
    alarm_reason_ = why;
  }
  // Publishers stop at the first mark. What was under way then, dead letters and retries go on
  // below it: to refuse those while there is room would lose them.
  bool refuses = no_space_ || any_failing_ || !repairs_failure_.empty();
  // The backlog must fit above the second mark. Below it, writing early would only fill the disk.
  const uint64_t margin = options_.disk_free_min_bytes;
  const uint64_t fits = free_bytes_ - std::min(free_bytes_, margin) + margin / 4;
  backlog_bytes_max_ = refuses ? UINT64_MAX : std::max(fits, kBytesPerSpaceCheck);
  if (refuses_.exchange(refuses) != refuses && refuses) {
    log_for("storage")->error("durable queues refuse new messages until the disk recovers: {}",
                              why);
  }
  if (alarm_.exchange(on) == on) return;
  if (on) {
    log_for("storage")->error("disk alarm: {}", why);
  } else {
    log_for("storage")->warn("disk alarm is over");
  }
  std::function<void(bool, const std::string&)> listener;
  {
    std::lock_guard lock(mutex_);
    listener = listener_;
  }
  if (listener) listener(on, why);
}

void Barrier::apply(BarrierLink& link, Submission& submission) {
  for (BarrierCall& call : submission.calls) {
    SegmentFiles& files = *call.files;
    switch (call.kind) {
      case BarrierCall::Kind::records:
        call.final_end = files.add_records(call.offset, call.bytes, call.elided);
        bytes_since_check_ += call.bytes.size();
        break;
      case BarrierCall::Kind::dead:
        files.add_dead(call.offset, call.dead_bytes, call.ordinals);
        break;
      case BarrierCall::Kind::events:
        files.add_events(*call.events);
        bytes_since_check_ += call.events->size();
        break;
      case BarrierCall::Kind::seal:
        files.seal(call.offset);
        break;
      case BarrierCall::Kind::remove:
        remove(link, call.files, call.recycle);
        break;
    }
    bool unwritten = files.records().unwritten() || files.acks().unwritten();
    if (unwritten && !files.listed_unwritten) {
      files.listed_unwritten = true;
      link.unwritten.push_back(call.files);
    }
  }
  link.sync_wanted |= submission.sync;
}

/// The ack log gets another name, so that a start knows that the segment did not vanish by itself.
/// Then the segment's file goes; the ack log, without which everything in it would be back, only
/// when that is durable (docs/crash-safety.md, "segment empty").
///
/// Who settled the last of it waits until the directory says so durably: by the ack log's name, or,
/// where there is no ack log, by the removal alone, which is tried until it succeeds.
void Barrier::remove(BarrierLink& link, const std::shared_ptr<SegmentFiles>& files,
                     bool may_recycle) {
  // To make a file ready for its next life is to sync it: not what is gone before it was written.
  may_recycle = may_recycle && files->records().unsynced_bytes() <= kSyncedForPoolMax;
  files->drop();
  if (!files->records().on_disk() && !files->acks().on_disk()) return;
  const bool has_acks = files->acks().on_disk();
  FileError error = has_acks ? files->acks().retire() : FileError{};
  const bool marked = has_acks && !error;
  // A rename can need a new block. Without it, a crash at this point only causes a false report.
  if (means_out_of_room(error)) error = {};
  if (!error && may_recycle) files->in_pool = files->records().give_to_pool();
  if (!error) error = unlink(files->records());
  if (!marked && error) {
    failed(link, files->directory(), "unlink a segment in", error);
    link.removed.push_back(files);  // run_round() tries again; nothing is synced before
    return;
  }
  if (error) {
    log_for("storage")->warn(
        "could not unlink a segment in {}: {}; the broker will try again at the next start",
        files->directory(), error.message());
  } else {
    link.removed.push_back(files);
  }
  link.directories.insert(files->directory());
  if (!link.anything_unsynced) link.unsynced_since = steady_clock::now();
  link.anything_unsynced = true;
}

/// Confirms wait for the round, so it leaves a mass removal, such as a purge, to another thread.
FileError Barrier::unlink(LogStream& stream) {
  constexpr uint32_t kUnlinksPerRound = 2;
  return stream.unlink_all(++unlinks_in_round_ > kUnlinksPerRound ? options_.pool.get() : nullptr);
}

void Barrier::give_up(const std::string& directory) {
  std::vector<BarrierLink*> links;
  {
    std::lock_guard lock(mutex_);
    links = links_;
  }
  for (BarrierLink* link : links) {
    for (auto* list : {&link->unwritten, &link->unsynced}) {
      for (auto& files : *list) {
        if (files->directory().starts_with(directory + "/")) files->drop();
      }
    }
  }
}

FileError Barrier::make_directories(BarrierLink& link, const std::string& directory) {
  if (link.created_in.contains(directory)) return {};
  for (size_t slash = options_.data_dir.size(); slash != std::string::npos;) {
    slash = directory.find('/', slash + 1);
    std::string path = directory.substr(0, slash);
    FileError error = files_.make_directory(path);
    if (error && error != boost::system::errc::file_exists) return error;
    if (!error) link.directories.insert(path.substr(0, path.rfind('/')));
  }
  constexpr size_t kRemembered = 10'000;
  if (link.created_in.size() > kRemembered) link.created_in.clear();
  link.created_in.insert(directory);
  return {};
}

FileError Barrier::write_stream(BarrierLink& link, SegmentFiles& files, LogStream& stream) {
  bool created = false;
  FileError error = stream.write(created);
  if (missing(error)) {
    link.created_in.erase(files.directory());
    if ((error = make_directories(link, files.directory()))) return error;
    error = stream.write(created);
  }
  if (created) link.directories.insert(files.directory());
  return error;
}

void Barrier::list_unsynced(BarrierLink& link, const std::shared_ptr<SegmentFiles>& files) {
  if (!link.first_written) {
    link.first_written =
        (files->records().unsynced() ? files->records() : files->acks()).unsynced_file();
    link.first_written_rank = ++last_rank_;
  }
  if (!std::exchange(files->listed_unsynced, true)) link.unsynced.push_back(files);
  if (!std::exchange(link.anything_unsynced, true)) link.unsynced_since = steady_clock::now();
}

void Barrier::prepare_retry(BarrierLink& link) {
  // Those that could not be removed are among them; of the others nothing is there any more.
  for (auto& files : std::exchange(link.removed, {})) remove(link, files, false);
  if (link.failing || !link.out_of_room) return;
  // Removed segments keep descriptors and ack logs until the next sync, and the writes need that
  // space.
  sync_streams({&link});
  sync_names(link);
}

void Barrier::write_link(BarrierLink& link, const std::vector<BarrierLink*>& all) {
  for (auto& files : std::exchange(link.unwritten, {})) {
    bool good = true, needs_descriptors = false;
    for (LogStream* stream : {&files->records(), &files->acks()}) {
      if (!stream->unwritten()) continue;
      FileError error = write_stream(link, *files, *stream);
      if (!error) continue;
      good = false;
      needs_descriptors |= no_descriptor(error);
      failed(link, stream->path(), "write to", error);
      if (!no_room(error)) stream->leave_failed_file();
      if (!files->records().on_disk()) break;  // an ack log alone would look like a lost segment
    }
    if (!files->durable || options_.durability != Durability::fsync) {
      files->records().clear_durable();
      files->acks().clear_durable();
    } else if (files->records().unsynced() || files->acks().unsynced()) {
      list_unsynced(link, files);
    }
    files->listed_unwritten = !good;
    if (!good) link.unwritten.push_back(files);

    // A segment holds up to two descriptors until it is synced, and there is a limit to them.
    size_t held = 0;
    for (const BarrierLink* other : all) held += 2 * other->unsynced.size();
    const bool at_limit = held + 2 > options_.files_max / 2;
    if (needs_descriptors || (at_limit && !files_.syncfs_reports_errors())) {
      sync_streams(all);
    } else if (at_limit && files->listed_unsynced) {
      files->records().release_file();
      files->acks().release_file();
      link.needs_syncfs = true;
    }
  }
}

void Barrier::failed(BarrierLink& link, const std::string& path, const char* what,
                     const FileError& error) {
  constexpr uint64_t kSayAgain = 10;  // attempts: about ten seconds
  if (std::exchange(link.failing, true)) return;
  link.out_of_room = means_out_of_room(error);
  std::string failure = std::string("could not ") + what + " " + path + ": " + error.message();
  if (link.failures++ % kSayAgain == 0)
    log_for("storage")->error("{}; the data stays in memory and the broker will try again",
                              failure);
  std::lock_guard lock(mutex_);  // detach() reads it
  failure_ = std::move(failure);
}

bool Barrier::sync_due(const BarrierLink& link, bool lazily_too) const {
  if (link.failing) return false;
  if (link.sync_wanted) return true;
  if (!link.anything_unsynced) return false;
  if (options_.manual) return lazily_too;  // a test says when; real time would make its runs differ
  return lazily_too || steady_clock::now() - link.unsynced_since >= kLazySync;
}

/// Syncs the whole file system if many segments wait. Returns true if that has made all of their
/// bytes and names durable, and false if each file still needs its own sync.
Result<bool> Barrier::sync_at_once(const std::vector<BarrierLink*>& links) {
  const BarrierLink* first = nullptr;
  size_t count = 0;
  bool needed = false;
  for (const BarrierLink* link : links) {
    if (link->unsynced.empty()) continue;
    count += link->unsynced.size();
    needed |= link->needs_syncfs;
    if (!first || link->first_written_rank < first->first_written_rank) first = link;
  }
  if (!first || (!needed && count <= kSyncFilesMax)) return false;
  if (FileError error = first->first_written->sync_file_system())
    return {boost::system::in_place_error, error};
  return files_.syncfs_reports_errors();
}

void Barrier::sync_streams(const std::vector<BarrierLink*>& links) {
  const Result<bool> at_once = sync_at_once(links);
  // Files whose writes overlap take less time than one after the other.
  for (const BarrierLink* link : links) {
    if (!at_once || *at_once || link->unsynced.size() < 2) continue;
    for (const auto& files : link->unsynced) files->start_sync();
  }
  for (BarrierLink* link : links) {
    for (auto& files : link->unsynced) {
      files->listed_unsynced = false;
      for (LogStream* stream : {&files->records(), &files->acks()}) {
        if (!stream->unsynced()) continue;
        // Where syncfs failed, nothing is known about any file: each goes on in a new one.
        const FileError error =
            at_once && !*at_once ? stream->unsynced_file()->sync_data() : at_once.error();
        if (!error) {
          stream->clear_durable();
          continue;
        }
        failed(*link, stream->path(), "sync", error);
        stream->leave_failed_file();
        if (!std::exchange(files->listed_unwritten, true)) link->unwritten.push_back(files);
      }
    }
    link->unsynced.clear();
    link->first_written.reset();
    link->needs_syncfs = false;
    if (at_once && *at_once) link->directories.clear();
  }
}

void Barrier::sync_names(BarrierLink& link) {
  for (auto it = link.directories.begin(); it != link.directories.end();) {
    FileError error = files_.sync_directory(*it);
    if (error && !missing(error)) {
      failed(link, *it, "sync directory", error);
      return;
    }
    it = link.directories.erase(it);
  }
  for (auto& files : link.removed) {
    if (FileError error = unlink(files->acks())) {
      log_for("storage")->warn("could not unlink an ack log in {}: {}", files->directory(),
                               error.message());
    }
    if (files->in_pool) options_.pool->prepare(*files->in_pool);
    files->in_pool.reset();
  }
  link.removed.clear();
}

void Barrier::publish(BarrierLink& link, bool synced) {
  std::vector<std::unique_ptr<Submission>> done;
  while (!link.failing && !link.outstanding.empty()) {
    bool owes_sync = link.outstanding.front()->durable && options_.durability == Durability::fsync;
    if (owes_sync && !synced) break;
    done.push_back(std::move(link.outstanding.front()));
    link.outstanding.pop_front();
  }
  if (!done.empty()) link.done(std::move(done));
}

bool Barrier::run_round(bool lazily_too) {
  std::vector<Incoming> batch;
  std::vector<BarrierLink*> links;
  {
    std::lock_guard lock(mutex_);
    batch.swap(inbox_);
    links = links_;
    in_round_ = true;
    if (std::exchange(space_check_wanted_, false)) bytes_since_check_ = kBytesPerSpaceCheck;
  }
  bool any = !batch.empty();
  unlinks_in_round_ = 0;
  for (Incoming& item : batch) {
    if (item.link) {
      apply(*item.link, *item.submission);
      item.link->outstanding.push_back(std::move(item.submission));
    } else {
      item.task();
    }
  }
  bool may_retry = options_.manual || lazily_too || steady_clock::now() >= next_retry_;
  std::vector<BarrierLink*> syncing;
  for (BarrierLink* link : links) {
    if (link->failing && !may_retry) continue;
    if (std::exchange(link->failing, false)) prepare_retry(*link);
    write_link(*link, links);
    if (sync_due(*link, lazily_too)) syncing.push_back(link);
  }
  sync_streams(syncing);
  for (BarrierLink* link : syncing) sync_names(*link);
  any_failing_ = std::any_of(links.begin(), links.end(),
                             [](const BarrierLink* link) { return link->failing; });
  out_of_room_ = std::ranges::any_of(links, [](auto* l) { return l->failing && l->out_of_room; });
  if (bytes_since_check_ >= kBytesPerSpaceCheck) check_free_space();
  if (!any_failing_) {
    failed_rounds_ = 0;
  } else if (may_retry) {
    next_retry_ = steady_clock::now() +
                  std::min(milliseconds(retry_pause_ms(++failed_rounds_)), kRetryPauseMax);
  }
  // Before anybody hears that his message is stored: his next one is not to be refused.
  if (alarm_.load() || any_failing_) update_alarm();
  for (BarrierLink* link : links) {
    bool synced =
        std::find(syncing.begin(), syncing.end(), link) != syncing.end() && !link->failing;
    if (synced) link->sync_wanted = link->anything_unsynced = false;
    if (!link->failing) link->failures = 0;
    any |= synced;
    publish(*link, synced);
  }
  {
    std::lock_guard lock(mutex_);
    in_round_ = false;
  }
  round_over_.notify_all();
  return any;
}

}  // namespace tarry
