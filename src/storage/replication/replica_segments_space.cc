// Tidies a follower's segments at its start, and gives their space back while it runs.
#include <utility>

#include "storage/replication/replica_segments.h"
#include "storage/segment/compaction.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/storage/replace_file.h"

namespace tarry {
namespace {

std::string tidying_failure(const std::string& path, const FileError& error) {
  if (!error || is_absent(error)) return {};
  return "cannot change " + path + ": " + error.message();
}

/// Takes a file out of use durably, and keeps it if it may hold anything.
std::string give_up_file(FileSystem& files, const std::string& path, bool keeps) {
  if (keeps)
    log_for("storage")->warn("{} has no usable header; it is kept as {}.damaged", path, path);
  const FileError error = keeps ? rename_to_damaged(files, path) : files.unlink(path);
  return tidying_failure(path, error ? error : files.sync_directory(parent_directory(path)));
}

}  // namespace

std::string ReplicaSegments::load(std::vector<SurveyedSegment> found,
                                  std::set<uint64_t> queue_directories) {
  maybe_empty_queues_ = std::move(queue_directories);
  for (SurveyedSegment& one : found) {
    std::string failure = one.extent.incarnation == 0 ? discard(one) : take_over(one);
    if (!failure.empty()) return failure;
  }
  return {};
}

/// The order is that of a recovery which finishes a removal.
std::string ReplicaSegments::discard(const SurveyedSegment& found) {
  FileSystem& files = disk_.files();
  for (const PartFile& part : found.files) {
    const bool keeps = !found.retired && part.has_content();
    if (std::string failure = give_up_file(files, part.path, keeps); !failure.empty())
      return failure;
  }
  Journal& journal = disk_.barrier().journal();
  if (found.journaled) journal.append({.kind = JournalKind::remove_segment, .segment = found.key});
  disk_.journal_changed();
  if (!found.retired) return {};
  // A mark that came back would remove the segment if the leader sends it again.
  journal.when_committed([&files, directory = found.directory, number = found.key.number] {
    if (!files.unlink(LogStream::retired_name(segment_base_name(directory, number))))
      (void)files.sync_directory(directory);
  });
  return {};
}

std::string ReplicaSegments::take_over(SurveyedSegment& found) {
  FileSystem& files = disk_.files();
  for (const PartFile& part : found.files) {
    if (part.is_intact()) continue;
    std::string failure =
        part.counts ? tidying_failure(part.path, rewrite_file_header(files, part.path, part.header))
                    : give_up_file(files, part.path, part.has_content());
    if (!failure.empty()) return failure;
  }
  Segment& segment = add(found.key, found.extent.incarnation, found.body_files);
  segment.extent = found.extent;
  segment.records.size = found.records.size;
  segment.acks.size = found.acks.size;
  segment.just_verified = found.scanned;
  segment.ends_with_record = found.ends_with_record;
  SegmentFiles& own = *segment.files;
  if (!found.records.parts.empty())
    own.records().restore(std::move(found.records.parts), found.records.size, false);
  if (!found.acks.parts.empty())
    own.acks().restore(std::move(found.acks.parts), found.acks.size, false);
  own.journaled = found.journaled;
  own.records_end = found.extent.records_end;
  if (found.journaled) disk_.barrier().journal().index().adopt(segment.files);
  if (found.damaged) {
    segment.known_damage_at = found.extent.records_end;
    log_for("storage")->error("{} is damaged at byte {}; this node will repair it from the leader",
                              own.records().path(), found.extent.records_end);
  }
  if (found.damaged || found.extent.sealed) return {};
  const Applied problem = cut(segment, {.offset = found.extent.records_end});
  return problem ? problem->text : "";
}

void ReplicaSegments::on_durable() {
  for (; !removed_queues_.empty() && disk_.is_durable(removed_queues_.front().batch);
       removed_queues_.pop_front()) {
    const std::string directory =
        disk_.options().data_dir + "/queues/" + queue_directory_name(removed_queues_.front().id);
    disk_.remover().remove(directory, [gone = removed_queues_.front().gone] { *gone = true; });
  }
}

void ReplicaSegments::each_second() {
  std::erase_if(vanishing_queues_, [](const auto& queue) { return queue.second->load(); });
  if (comparing_) return;
  if (!leaving_.empty() && disk_.flush().empty()) leaving_.clear();
  // The unlink of a segment or a mark cannot be synced when its directory is gone.
  if (!maybe_empty_queues_.empty() && disk_.flush().empty()) remove_empty_directories();
  // The events that say which records are gone have to be durable before the holes.
  if (punches_.empty() || !disk_.flush().empty()) return;
  for (auto wanted = punches_.begin(); wanted != punches_.end();)
    wanted = punch(wanted->first, wanted->second) ? punches_.erase(wanted) : std::next(wanted);
}

/// A queue may have been deleted while this node was away.
void ReplicaSegments::remove_empty_directories() {
  constexpr size_t kRemovalsPerSecond = 64;
  FileSystem& files = disk_.files();
  for (size_t removals = 0; removals < kRemovalsPerSecond && !maybe_empty_queues_.empty();) {
    const uint64_t id = maybe_empty_queues_.extract(maybe_empty_queues_.begin()).value();
    const auto first = segments_.lower_bound({id, 0, 0});
    if (first != segments_.end() && first->first.queue_id == id) continue;
    ++removals;
    const std::string directory = disk_.options().data_dir + "/queues/" + queue_directory_name(id);
    const auto lanes = files.list(directory);
    if (!lanes) continue;
    // A directory that is not empty stays.
    for (const DirectoryEntry& lane : *lanes)
      (void)files.remove_directory(directory + "/" + lane.name);
    (void)files.remove_directory(directory);
  }
}

bool ReplicaSegments::punch(const SegmentKey& key, const Punch& wanted) {
  const Change change{ChangeKind::punch, 0, key, wanted.incarnation};
  Segment* segment = find(change);
  if (segment == nullptr || !segment->extent.sealed || !segment->files->records().single_part())
    return true;
  auto work = std::make_shared<Compaction>(disk_.files());
  work->gone = wanted.gone;
  return begin_compaction(*segment, work);
}

bool ReplicaSegments::begin_compaction(Segment& segment, const std::shared_ptr<Compaction>& work) {
  Barrier& barrier = disk_.barrier();
  if (barrier.journal().index().holds(segment.files->key(), false)) {
    barrier.request_write_back(segment.files->key());
    return false;
  }
  work->aim_at(segment.files, segment.extent.records_end);
  if (disk_.options().durability == Durability::os) work->sync_events(barrier.journal());
  ++segment.punches;
  ++*running_punches_;
  disk_.removal_thread().run([work, running = running_punches_] {
    if (work->wipes) {
      work->wipe_error = work->wipe();
    } else if (const std::string failure = tidying_failure(work->path, work->punch().error());
               !failure.empty()) {
      log_for("storage")->warn("could not reclaim space: {}", failure);
    }
    work->ended = true;
    --*running;
  });
  return true;
}

}  // namespace tarry
