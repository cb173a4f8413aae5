#include "storage/replication/replica_scrub.h"

#include <algorithm>
#include <utility>

#include "storage/segment/record_scanner.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

constexpr uint32_t kScrubPieceBytes = uint32_t{256} << 10;
constexpr int64_t kScrubBytesPerFile = 4096;  // stands for the cost of opening it

/// An error is not damage, and the next pass reads the file again.
void report_unverified(const std::string& failure) {
  log_for("storage")->error("{}; this node could not verify its copy", failure);
}

}  // namespace

void ReplicaScrub::begin_pass() {
  stage_ = Stage::segments;
  next_segment_ = {};
  next_body_ = 0;
  place_ = {};
}

bool ReplicaScrub::step(int64_t budget) {
  bool damaged = false;
  while (budget > 0 && !finished() && !segments_.is_punching()) {
    budget -= kScrubBytesPerFile;
    damaged |= stage_ == Stage::segments ? verify_segment(budget) : verify_next_body(budget);
  }
  return damaged;
}

bool ReplicaScrub::verify_segment(int64_t& budget) {
  const auto found = segments_.all().lower_bound(next_segment_);
  if (found == segments_.all().end()) {
    stage_ = Stage::bodies;
    place_ = {};
    return false;
  }
  auto& [key, segment] = *found;
  // A segment that is being written cannot be read up to its end, and waits for the next pass.
  bool skips = false;
  if (place_.extent.incarnation != segment.extent.incarnation ||
      place_.punches != segment.punches) {
    place_ = {.extent = segment.extent, .punches = segment.punches};
    skips = std::exchange(segment.just_verified, false) ||
            !disk_.is_durable(std::max(segment.records.batch, segment.acks.batch));
  }
  next_segment_ = key;
  bool damaged = false;
  if (!skips && place_.records_at < place_.extent.records_end) {
    damaged = verify_records(segment, budget);
  } else if (!skips && place_.acks_at < place_.extent.acks_end) {
    damaged = verify_acks(segment, budget);
  } else {
    const auto next = std::next(found);
    if (next == segments_.all().end()) stage_ = Stage::bodies;
    if (next != segments_.all().end()) next_segment_ = next->first;
    place_ = {};
  }
  return damaged;
}

bool ReplicaScrub::verify_records(ReplicaSegments::Segment& segment, int64_t& budget) {
  const uint32_t end = place_.extent.records_end, from = place_.records_at;
  StreamReader reader = segment.files->records().snapshot();
  RecordScanner scanner(reader, end, segment.files->seed());
  uint32_t at = from;
  bool intact = true;
  while (intact && at < end && at - from < kScrubPieceBytes) {
    const uint32_t next = end_of_intact(scanner, at, end);
    intact = next != 0;
    if (intact) at = next;
  }
  budget -= std::min(at - from, kScrubPieceBytes);
  place_.records_at = intact ? at : end;
  if (reader.error()) report_unverified(reader.failure());
  if (intact || reader.error()) return false;
  const bool is_new = std::exchange(segment.known_damage_at, at) != at;
  log_for("storage")->error(
      "{} is damaged at byte {}; {}", reader.path(at), at,
      is_new ? "this node will repair it from the leader" : "the leader has no intact copy either");
  if (!is_new) return false;
  segment.extent.records_end = at;
  segment.extent.sealed = false;
  return true;
}

bool ReplicaScrub::verify_acks(ReplicaSegments::Segment& segment, int64_t& budget) {
  const uint32_t end = place_.extent.acks_end;
  std::vector<std::byte> bytes(std::min(end - place_.acks_at, kScrubPieceBytes));
  StreamReader reader = segment.files->acks().snapshot();
  if (!reader.read(bytes, place_.acks_at)) {
    report_unverified(reader.failure());
    place_.acks_at = end;
    return false;
  }
  budget -= std::ssize(bytes);
  place_.digest = extend_digest(place_.digest, bytes);
  place_.acks_at += static_cast<uint32_t>(bytes.size());
  if (place_.acks_at < end || place_.digest == place_.extent.acks_digest) return false;
  log_for("storage")->error("{} is damaged; this node will repair it from the leader",
                            reader.path());
  segment.extent.acks_end = kFileHeaderBytes;
  segment.extent.acks_digest = 0;
  return true;
}

bool ReplicaScrub::verify_next_body(int64_t& budget) {
  const auto found = bodies_.all().lower_bound(next_body_);
  if (found == bodies_.all().end()) {
    stage_ = Stage::finished;
    return false;
  }
  const BodyReference body{found->first, found->second};
  if (std::exchange(next_body_, body.id) != body.id) place_ = {};
  const BodyFile::Read read =
      verify_body(disk_.files(), disk_.options().data_dir, body, place_.body_at, kScrubPieceBytes);
  const uint32_t bytes = std::min(body.size - place_.body_at, kScrubPieceBytes);
  budget -= bytes;
  place_.body_at += bytes;
  if (read.failure.empty() && place_.body_at < body.size) return false;
  place_ = {};
  if (++next_body_ == 0) stage_ = Stage::finished;
  if (!read.damaged) {
    if (!read.failure.empty()) report_unverified(read.failure);
    return false;
  }
  log_for("storage")->error("{}; this node will repair it from the leader", read.failure);
  found->second = 0;  // No body has this size, so the leader sends it again.
  return true;
}

}  // namespace tarry
