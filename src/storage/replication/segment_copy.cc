#include "storage/replication/segment_copy.h"

#include <algorithm>

#include "storage/segment/record_scanner.h"

namespace tarry {
namespace {

constexpr uint32_t kCopyPieceBytes = uint32_t{256} << 10;

bool has_same_records(const SegmentExtent& ours, const SegmentHolding& theirs) {
  return ours.records_end == theirs.extent.records_end && ours.sealed == theirs.extent.sealed &&
         !theirs.records_rest;
}

bool has_same_acks(const SegmentExtent& ours, const SegmentHolding& theirs) {
  return ours.acks_end == theirs.extent.acks_end && ours.acks_digest == theirs.extent.acks_digest &&
         !theirs.acks_rest;
}

}  // namespace

SegmentCopy::SegmentCopy(const ChangeCatalog::Segment& ours, const SegmentHolding& theirs,
                         uint8_t flags)
    : files_(ours.files),
      ours_(ours.extent),
      footer_bytes_(ours.footer_bytes),
      theirs_(theirs),
      flags_(flags) {}

bool SegmentCopy::is_needed(const SegmentExtent& ours, const SegmentHolding& theirs) {
  return !has_same_records(ours, theirs) || !has_same_acks(ours, theirs);
}

bool SegmentCopy::lacks_only_footer(const SegmentExtent& ours, const SegmentHolding& theirs) {
  return ours.sealed && !theirs.extent.sealed && ours.records_end == theirs.extent.records_end &&
         !theirs.records_rest && has_same_acks(ours, theirs);
}

uint64_t SegmentCopy::missing_bytes(const SegmentExtent& ours, const SegmentExtent& theirs) {
  return uint64_t{ours.records_end} - std::min(ours.records_end, theirs.records_end) +
         ours.acks_end - std::min(ours.acks_end, theirs.acks_end);
}

Change SegmentCopy::change(ChangeKind kind, uint32_t offset, uint8_t flags) const {
  return change_of(kind, *files_, offset, flags_ | flags);
}

std::string SegmentCopy::step(int64_t& budget, std::vector<OwnedChange>& out) {
  std::string failure;
  while (budget > 0 && failure.empty() && !finished()) {
    switch (stage_) {
      case Stage::begin:
        begin(out);
        break;
      case Stage::records:
        failure = copy_records(budget, out);
        break;
      case Stage::end_of_records:
        failure = end_records(budget, out);
        break;
      case Stage::check_acks:
        failure = check_acks(budget);
        break;
      case Stage::acks:
        failure = copy_acks(budget, out);
        break;
      case Stage::finished:
        break;
    }
  }
  return failure;
}

void SegmentCopy::begin(std::vector<OwnedChange>& out) {
  if (has_same_records(ours_, theirs_)) return begin_acks();
  const uint32_t their_end = theirs_.extent.records_end;
  stage_ = their_end < ours_.records_end ? Stage::records : Stage::end_of_records;
  if (stage_ != Stage::records) return;
  // An earlier leader had fewer of the records, and sealed the segment there.
  if (theirs_.extent.sealed) out.push_back({change(ChangeKind::cut, their_end)});
  // Compaction may have put a skip record over the follower's end, and only a walk finds that.
  at_ = ours_.sealed ? kFileHeaderBytes : their_end;
}

std::string SegmentCopy::copy_records(int64_t& budget, std::vector<OwnedChange>& out) {
  StreamReader reader = files_->records().snapshot();
  RecordScanner scanner(reader, ours_.records_end, files_->seed());
  while (budget > 0 && !reader.error()) {
    if (run_.offset < run_.end) {
      if (!send_run(reader, budget, out)) break;
    } else if (at_ < ours_.records_end) {
      find_run(scanner, reader, budget);
    } else {
      stage_ = Stage::end_of_records;
      break;
    }
  }
  return reader.failure();
}

/// A run is consecutive records, which a skip record may end, or one damaged range. The bytes that
/// a skip record covers are not sent, so holes stay holes.
void SegmentCopy::find_run(RecordScanner& scanner, const StreamReader& reader, int64_t& budget) {
  Run run{at_, at_, Change::kEndsRecord};
  uint32_t next = at_;
  while (next == run.end && next < ours_.records_end && next - at_ < kCopyPieceBytes) {
    const auto head = scanner.whole_record(next);
    if (head && head->kind == RecordKind::record) {
      run.end = next += head->length;
    } else if (head && head->kind == RecordKind::skip && head->header_bytes >= kHeadBytes &&
               head->header_bytes <= ours_.records_end - next) {
      run = {run.offset, next + kHeadBytes, 0};
      next += head->header_bytes;
    } else if (run.offset == run.end) {
      const auto intact = scanner.next_whole_record(next, {0, UINT32_MAX});
      run.end = next = intact ? static_cast<uint32_t>(intact->at) : ours_.records_end;
      run.flags = Change::kEndsRecord | Change::kDoubtful;
    } else {
      break;
    }
    if (next <= theirs_.extent.records_end) {
      budget -= run.end - run.offset;
      run = {next, next, Change::kEndsRecord};
    }
    if (run.flags != Change::kEndsRecord) break;
  }
  if (reader.error()) return;
  run_ = run;
  at_ = next;
}

bool SegmentCopy::send_run(StreamReader& reader, int64_t& budget, std::vector<OwnedChange>& out) {
  const uint32_t bytes = std::min(run_.end - run_.offset, 2 * kCopyPieceBytes);
  const bool is_last = run_.offset + bytes == run_.end;
  const auto flags = static_cast<uint8_t>(is_last ? run_.flags : run_.flags & ~Change::kEndsRecord);
  OwnedChange piece{
      change(replaces_ ? ChangeKind::stage_acks : ChangeKind::write, run_.offset, flags),
      std::vector<std::byte>(bytes)};
  if (!reader.read(piece.payload, run_.offset)) return false;
  out.push_back(std::move(piece));
  run_.offset += bytes;
  budget -= bytes;
  return true;
}

std::string SegmentCopy::end_records(int64_t& budget, std::vector<OwnedChange>& out) {
  OwnedChange footer{change(ChangeKind::footer, ours_.records_end),
                     std::vector<std::byte>(footer_bytes_)};
  StreamReader reader = files_->records().snapshot();
  if (ours_.sealed && !reader.read(footer.payload, ours_.records_end)) return reader.failure();
  budget -= footer_bytes_;
  // A footer may be damaged, or may wait for room. The follower can do without one.
  if (ours_.sealed && check_record(footer.payload, files_->seed())) {
    out.push_back(std::move(footer));
  } else {
    out.push_back({change(ChangeKind::cut, ours_.records_end)});
  }
  begin_acks();
  return {};
}

void SegmentCopy::begin_acks() {
  stage_ = has_same_acks(ours_, theirs_) ? Stage::finished : Stage::check_acks;
  at_ = kFileHeaderBytes;
}

/// Two leaders may have written different events at the same offsets. Unless the follower's log is
/// the beginning of ours, it gets all of ours. It replaces its own at once, or after damage
/// changes only the bytes that differ.
std::string SegmentCopy::check_acks(int64_t& budget) {
  const uint32_t their_end = theirs_.extent.acks_end;
  const bool is_prefix =
      at_ == their_end && digest_ == theirs_.extent.acks_digest && !theirs_.acks_rest;
  if (!is_prefix && at_ < ours_.acks_end) {
    const uint32_t end = at_ < their_end ? std::min(their_end, ours_.acks_end) : ours_.acks_end;
    std::vector<std::byte> bytes(std::min(end - at_, kCopyPieceBytes));
    StreamReader reader = files_->acks().snapshot();
    if (!reader.read(bytes, at_)) return reader.failure();
    digest_ = extend_digest(digest_, bytes);
    at_ += static_cast<uint32_t>(bytes.size());
    budget -= static_cast<int64_t>(bytes.size());
    return {};
  }
  if (!is_prefix && digest_ != ours_.acks_digest)
    flags_ |= Change::kDoubtful | Change::kKeepOriginal;
  replaces_ =
      !is_prefix && ours_.acks_end > kFileHeaderBytes && (flags_ & Change::kKeepOriginal) == 0;
  run_ = {is_prefix ? their_end : kFileHeaderBytes, ours_.acks_end, Change::kAckLog};
  stage_ = Stage::acks;
  return {};
}

std::string SegmentCopy::copy_acks(int64_t& budget, std::vector<OwnedChange>& out) {
  if (run_.offset < run_.end) {
    StreamReader reader = files_->acks().snapshot();
    if (!send_run(reader, budget, out)) return reader.failure();
  }
  if (run_.offset < run_.end) return {};
  out.push_back({change(replaces_ ? ChangeKind::replace_acks : ChangeKind::cut, ours_.acks_end,
                        Change::kAckLog)});
  stage_ = Stage::finished;
  return {};
}

}  // namespace tarry
