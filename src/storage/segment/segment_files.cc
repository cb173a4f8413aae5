#include "storage/segment/segment_files.h"

#include <cstdlib>
#include <utility>

#include "tarrymq/runtime/invariant.h"

namespace tarry {
namespace {

FileHeader header_of(const SegmentFiles::Identity& id, bool ack_log) {
  FileHeader header;
  header.ack_log = ack_log;
  header.number = id.number;
  header.incarnation = id.incarnation;
  header.queue_id = id.queue_id;
  header.lane = id.lane;
  if (id.body_files && !ack_log) header.version = kFormatVersion;
  return header;
}

/// A start names several files of every queue, which is too often for snprintf().
template <class Number>
void append_hex_digits(std::string& out, Number number) {
  for (int shift = 8 * sizeof number - 4; shift >= 0; shift -= 4)
    out += "0123456789abcdef"[number >> shift & 0xf];
}

}  // namespace

std::string segment_base_name(const std::string& directory, uint32_t number) {
  std::string name;
  name.reserve(directory.size() + 1 + 2 * sizeof number);
  name.append(directory) += '/';
  append_hex_digits(name, number);
  return name;
}

std::string queue_directory_name(uint64_t queue_id) {
  std::string name;
  append_hex_digits(name, queue_id);
  return name;
}

std::string log_directory(const std::string& data_dir, const SegmentKey& segment) {
  return data_dir + "/queues/" + queue_directory_name(segment.queue_id) + "/" +
         std::to_string(segment.lane);
}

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

SegmentFiles::SegmentFiles(FileSystem& files, const std::shared_ptr<OpenFiles>& open_files,
                           const JournalIndex& journal, const Identity& identity)
    : directory_(identity.directory),
      key_{identity.queue_id, identity.lane, identity.number},
      incarnation_(identity.incarnation),
      seed_(checksum_seed(identity.incarnation)),
      records_(files, open_files, journal, segment_base_name(identity.directory, identity.number),
               header_of(identity, false)),
      acks_(files, open_files, journal, segment_base_name(identity.directory, identity.number),
            header_of(identity, true)) {}

void SegmentFiles::write_pending_skip() {
  if (!skip_.bytes) return;
  std::vector<std::byte> head(kHeadBytes);
  encode_skip(head.data(), skip_.ordinals.first, skip_.ordinals.count, skip_.bytes, seed_);
  records_.add_owned(skip_.offset, std::move(head));
  index_.add_skip(skip_.ordinals.count, skip_.bytes);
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
      index_.add(head, body_size(p, head));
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
  return std::exchange(index_, {}).footer(end_offset, incarnation_);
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
  index_ = {};
}

}  // namespace tarry
