#include "storage/segment/segment_files.h"

#include <cstdlib>
#include <utility>

#include "tarrymq/runtime/invariant.h"

namespace tarry {

std::optional<SegmentFileName> SegmentFileName::parse(const std::string& name) {
  SegmentFileName out;
  if (name.size() < 8) return {};
  const std::string digits = name.substr(0, 8);
  char* end = nullptr;
  out.number = static_cast<uint32_t>(std::strtoul(digits.c_str(), &end, 16));
  if (*end) return {};
  std::string rest = name.substr(8);
  if (rest.size() > 4 && rest[0] == '.') {
    out.part = static_cast<uint32_t>(std::strtoul(rest.c_str() + 1, &end, 10));
    if (end != rest.c_str() + 1) rest = end;
  }
  out.ack_log = rest == ".ack";
  out.retired = rest == ".gone";
  out.known = out.ack_log || out.retired || rest == ".seg";
  return out;
}

SegmentFiles::SegmentFiles(SegmentHome home)
    : home_(std::move(home)), seed_(checksum_seed(home_.incarnation)) {}

void SegmentFiles::write_pending_skip() {
  if (!skip_.bytes) return;
  std::vector<std::byte> head(kHeadBytes);
  encode_skip(head.data(), skip_.ordinals.first, skip_.ordinals.count, skip_.bytes, seed_);
  records_.add_owned(skip_.offset, std::move(head));
  index_.get().add_skip(skip_.ordinals.count, skip_.bytes);
  skip_ = {};
}

void SegmentFiles::add_dead(uint32_t offset, uint32_t bytes, OrdinalRun ordinals) {
  if (dropped_) return;
  if (!skip_.bytes) {
    skip_ = {offset, bytes, ordinals};
    return;
  }
  TARRY_INVARIANT(skip_.offset + skip_.bytes == offset);
  skip_.bytes += bytes;
  skip_.ordinals.count += ordinals.count;
}

uint32_t SegmentFiles::add_records(uint32_t offset, std::span<std::byte> bytes,
                                   std::span<const OrdinalRun> dead) {
  const uint32_t end = offset + static_cast<uint32_t>(bytes.size());
  if (dropped_) return end;
  SegmentIndex& index = index_.get();
  size_t at = 0, live_from = 0, next_dead = 0;
  auto write_live = [&](size_t to) {
    if (to > live_from) {
      records_.add(offset + live_from, {bytes.data() + live_from, to - live_from});
    }
  };
  while (at < bytes.size()) {
    std::byte* p = bytes.data() + at;
    RecordHead head = load_head(p);
    TARRY_INVARIANT(head.length >= kHeadBytes && head.length <= bytes.size() - at);
    while (next_dead < dead.size() &&
           head.ordinal >= dead[next_dead].first + dead[next_dead].count) {
      ++next_dead;
    }
    if (next_dead < dead.size() && head.ordinal >= dead[next_dead].first) {
      write_live(at);
      add_dead(static_cast<uint32_t>(offset + at), head.length, {head.ordinal, 1});
      live_from = at + head.length;
    } else {
      write_pending_skip();
      seal_record(p, head.length, seed_);
      index.add(head, body_size(p, head));
    }
    at += head.length;
  }
  write_live(at);
  return skip_.bytes ? skip_.offset : end;
}

void SegmentFiles::add_events(std::span<std::byte> events) {
  if (dropped_) return;
  seal_events(events, seed_);
  acks_.add(acks_.end(), events);
}

std::vector<std::byte> SegmentFiles::end_records(uint32_t end_offset) {
  if (dropped_) return {};
  write_pending_skip();  // a scan must not take what needs no place for what is lost
  return std::exchange(index_, {}).get().footer(end_offset, home_.incarnation);
}

void SegmentFiles::add_footer(uint32_t offset, std::vector<std::byte> footer) {
  records_.add_owned(offset, std::move(footer));
  records_.end_here();
}

void SegmentFiles::start_sync() {
  for (const LogStream* stream : {&records_, &acks_}) {
    if (stream->unsynced_file()) stream->unsynced_file()->start_sync();
  }
}

void SegmentFiles::drop() {
  dropped_ = true;
  records_.drop_pieces();
  acks_.drop_pieces();
  index_.clear();
}

}  // namespace tarry
