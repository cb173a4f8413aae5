#include "storage/offline/restore.h"

#include <algorithm>
#include <charconv>
#include <cstring>
#include <map>
#include <optional>
#include <tuple>
#include <vector>

#include "storage/files/inventory.h"
#include "storage/format/ack_events.h"
#include "storage/format/salvage.h"
#include "storage/format/unknown_content.h"
#include "storage/offline/journal_snapshot.h"
#include "storage/segment/log_stream.h"
#include "storage/segment/segment_files.h"
#include "storage/segment/segment_opener.h"
#include "tarrymq/storage/replace_file.h"

namespace tarry {
namespace {

constexpr std::string_view kAsideSuffix = ".damaged";

struct RestoreRun {
  FileSystem& files;
  const std::string& data_dir;
  const Inventory& inventory;
  const JournalIndex& journal;
  const RestoreReport& report;
};

/// One file of a segment, either in use or set aside.
struct SegmentMember {
  std::string proper_path;  // without the suffix
  bool aside = false;
  FileHeader header;  // at first, only what the path says
  std::vector<std::byte> bytes;
  bool usable = false;  // `header` is complete and belongs to this segment
  bool header_lost = false, reported = false;

  std::string path() const { return aside ? proper_path + std::string(kAsideSuffix) : proper_path; }
  std::string name() const { return proper_path.substr(proper_path.rfind('/') + 1); }
  bool pending() const { return aside && !reported; }
};

template <class Number>
Number leading_number(std::string_view text, int base) {
  Number number = 0;
  std::from_chars(text.data(), text.data() + text.size(), number, base);
  return number;
}

std::optional<SegmentMember> member_named(const std::string& directory, std::string_view name,
                                          const FileHeader& lane) {
  SegmentMember member;
  member.aside = name.ends_with(kAsideSuffix);
  if (member.aside) name.remove_suffix(kAsideSuffix.size());
  const auto parsed = SegmentFileName::parse(std::string(name));
  if (!parsed) return {};
  FileHeader& header = member.header = lane;
  header.ack_log = parsed->ack_log;
  header.number = parsed->number;
  header.part = parsed->part;
  member.proper_path = LogStream::part_name(segment_base_name(directory, header.number),
                                            header.ack_log, header.part);
  if (member.name() != name) return {};
  return member;
}

/// Returns the bytes of a stream at their offsets. The parts are in ascending order.
std::vector<std::byte> join_parts(const std::vector<const SegmentMember*>& parts) {
  std::vector<std::byte> stream;
  for (const SegmentMember* part : parts) {
    stream.resize(part->header.start);
    const ByteSpan own = ByteSpan(part->bytes).subspan(std::min(stream.size(), part->bytes.size()));
    stream.insert(stream.end(), own.begin(), own.end());
  }
  return stream;
}

/// Restores the files of one segment. A function that returns false has reported all of them.
class SegmentRestorer {
 public:
  SegmentRestorer(const RestoreRun& run, const std::string& directory,
                  std::vector<SegmentMember> members)
      : run_(run),
        files_(run.files),
        directory_(directory),
        base_(segment_base_name(directory, members.front().header.number)),
        key_{members.front().header.queue_id, members.front().header.lane,
             members.front().header.number},
        journaled_(run.journal.summary(key_).value_or(JournalIndex::Summary{})),
        members_(std::move(members)) {
    // Of two files with one name, the one that was set aside is older.
    const auto key = [](const SegmentMember& m) {
      return std::tuple(m.header.ack_log, m.header.part, !m.aside);
    };
    std::ranges::sort(members_, {}, key);
    for (SegmentMember& m : members_) (m.header.ack_log ? acks_ : records_).push_back(&m);
  }

  /// The ack log goes first. If a start finds it alone, it sets it aside again, whereas a segment
  /// without its ack log would deliver settled messages.
  void run() {
    if (read_members() && identify_members() && restore_acks()) restore_records();
  }

 private:
  void report(SegmentMember& member, RestoreOutcome outcome, const std::string& text) {
    if (member.pending()) run_.report(outcome, member.path(), text);
    member.reported = true;
  }
  void leave(SegmentMember& member, const std::string& why) {
    member.usable = false;
    report(member, RestoreOutcome::left, why);
  }
  bool leave_all(const std::string& why) {
    for (SegmentMember& member : members_) leave(member, why);
    return false;
  }
  bool succeeded(const FileError& error, const std::string& action) {
    if (!error) return true;
    for (SegmentMember& member : members_)
      report(member, RestoreOutcome::error, "cannot " + action + ": " + error.message());
    return false;
  }

  // -- Deciding what the files are

  bool read_members() {
    const std::string retired = LogStream::retired_name(base_);
    const auto marker = files_.open(retired, FileSystem::Open::read);
    if (marker)
      return leave_all("the segment is being removed; start and stop the broker, then try again");
    if (!is_absent(marker.error())) return succeeded(marker.error(), "open " + retired);
    for (SegmentMember& member : members_) {
      auto bytes = read_whole_file(files_, member.path());
      if (!bytes) return succeeded(bytes.error(), "read " + member.path());
      member.bytes = std::move(*bytes);
      if (!read_header(member)) return false;
    }
    return true;
  }

  bool read_header(SegmentMember& member) {
    PartFile part{.path = member.path(), .header = member.header, .size = member.bytes.size()};
    if (const auto judged = judge_header(part, member.bytes); !judged)
      return leave_all(judged.error().text);
    const bool unused = part.finding == PartFile::Finding::unused;
    member.header_lost = part.damaged || unused;
    if (unused && !solve_segment_seed(member.bytes, {})) {
      leave(member, "it is a spare file and holds no messages; you can delete it");
    } else if (part.finding == PartFile::Finding::misplaced || part.header.start > UINT32_MAX) {
      leave(member, "its header belongs to another file");
    } else {
      member.header = part.header;
      member.usable = part.finding == PartFile::Finding::own;
    }
    return true;
  }

  std::optional<uint64_t> find_incarnation() const {
    if (journaled_.has_records) return journaled_.incarnation;  // it overrules the files
    for (bool aside : {false, true}) {
      for (const SegmentMember* part : records_) {
        if (part->usable && part->aside == aside) return part->header.incarnation;
      }
    }
    for (const SegmentMember* part : records_) {
      if (part->reported || part->bytes.size() <= kFileHeaderBytes) continue;
      if (auto named = trailer_incarnation(ByteSpan(part->bytes).last(kTrailerBytes))) return named;
    }
    // The journal's events apply only to the very incarnation that it names.
    for (const SegmentMember* part : records_) {
      if (journaled_.has_acks && !part->reported &&
          find_whole(part->bytes, kFileHeaderBytes, false, checksum_seed(journaled_.incarnation))) {
        return journaled_.incarnation;
      }
    }
    for (const SegmentMember* part : acks_) {
      if (part->usable) return part->header.incarnation;
    }
    for (const SegmentMember* part : records_) {
      if (part->reported) continue;
      const ByteSpan acks = acks_.empty() ? ByteSpan() : ByteSpan(acks_.front()->bytes);
      // Any incarnation with this seed will do, except 0.
      if (auto seed = solve_segment_seed(part->bytes, acks)) return uint64_t{1} << 32 | (*seed ^ 1);
    }
    return {};
  }

  bool identify_members() {
    if (records_.empty() && !journaled_.has_records)
      return leave_all("its segment no longer exists, and an ack log holds no messages");
    const auto incarnation = find_incarnation();
    if (!incarnation)
      return leave_all("the segment's header is lost, and none of its records can be verified");
    incarnation_ = *incarnation;
    for (SegmentMember& member : members_) {
      if (!member.reported) identify(member);
    }
    for (const SegmentMember* used : records_) {
      for (SegmentMember* part : records_) {
        if (used->aside || !part->aside || part->header.part > used->header.part) continue;
        leave(*part,
              "the broker has since written to " + used->name() + ", which is never replaced");
      }
    }
    leave_if_sealed_without_them();
    std::erase_if(records_, [](const SegmentMember* part) { return !part->usable; });
    return !records_.empty() || journaled_.has_records ||
           leave_all("its segment cannot be restored");
  }

  bool in_use_at_stop(const SegmentMember& member) const {
    const Inventory::Sizes* listed = run_.inventory.of(directory_);
    return listed != nullptr && listed->contains(member.name());
  }

  /// A start without the file has given up its records, in the journal's footer or in the ack log.
  /// If the file came back, the broker would remove it without delivering them.
  void leave_if_sealed_without_them() {
    if (!run_.journal.slice(key_, false).sealed) return;
    for (SegmentMember* part : records_) {
      if (!part->pending() || in_use_at_stop(*part)) continue;
      leave(*part,
            "the broker has since used the rest of this segment from the journal; try again when "
            "the queue has settled those messages");
    }
  }

  void identify(SegmentMember& member) {
    FileHeader& header = member.header;
    if (member.usable) {
      if (header.incarnation != incarnation_) leave(member, "it belongs to another segment");
      return;
    }
    const auto first =
        find_whole(member.bytes, kFileHeaderBytes, header.ack_log, checksum_seed(incarnation_));
    if (!first) {
      return leave(member,
                   header.ack_log
                       ? "it holds no complete event, so settled messages may be delivered again"
                       : "it holds no complete record of this segment");
    }
    header.incarnation = incarnation_;
    if (header.part > 0) header.start = *first;
    member.usable = true;
  }

  // -- Changing them

  /// Writes durably. With `cut`, the file ends behind the new bytes.
  bool write(const std::string& path, uint64_t offset, ByteSpan bytes, bool cut) {
    auto file = files_.open(path, FileSystem::Open::create);
    FileError error = file ? FileError() : file.error();
    if (!error && cut) error = (*file)->truncate(offset);
    if (!error) error = (*file)->pwritev({&bytes, 1}, offset);
    if (!error) error = (*file)->sync_data();
    return succeeded(error, "write " + path);
  }
  bool write_header(const std::string& path, const FileHeader& header) {
    return succeeded(rewrite_file_header(files_, path, header), "write " + path);
  }
  bool sync(const std::string& directory) {
    return succeeded(files_.sync_directory(directory), "sync " + directory);
  }
  bool rename(const std::string& from, const std::string& to) {
    return succeeded(files_.rename(from, to), "rename " + from) && sync(directory_);
  }

  /// Copies the file as it was found to an unused name, and adds that name to `text`.
  bool keep_original(const SegmentMember& member, std::string& text) {
    const auto copy = copy_to_originals(files_, run_.data_dir, member.path());
    if (copy) text += "; the original is kept as " + *copy;
    return succeeded(copy.error(), "copy " + member.path() + " to " + run_.data_dir + "/originals");
  }

  bool give_name_back(SegmentMember& member, const std::optional<MissingFooter>& footer) {
    std::string text = "renamed to " + member.name();
    if (member.header_lost) text += "; its header was rebuilt";
    const bool cut = footer && footer->offset < member.bytes.size();
    if (cut) {
      text += "; " + std::to_string(member.bytes.size() - footer->offset) +
              " bytes after its last complete record were removed";
    }
    if ((member.header_lost || cut) && !keep_original(member, text)) return false;
    if (member.header_lost && !write_header(member.path(), member.header)) return false;
    if (footer && !write(member.path(), footer->offset, footer->bytes, true)) return false;
    if (!rename(member.path(), member.proper_path)) return false;
    report(member, RestoreOutcome::restored, text);
    return true;
  }

  /// Joins the parts of the ack log that were set aside, or those that are in use.
  std::vector<std::byte> ack_stream(bool aside) const {
    std::vector<const SegmentMember*> parts;
    for (const SegmentMember* part : acks_) {
      if (part->usable && part->aside == aside) parts.push_back(part);
    }
    return join_parts(parts);
  }

  bool restore_acks() {
    if (std::none_of(acks_.begin(), acks_.end(), [](auto* part) { return part->pending(); }))
      return true;
    JournalSlice journal;
    if (journaled_.incarnation == incarnation_) journal = run_.journal.slice(key_, true);
    std::vector<std::byte> current = ack_stream(false);
    current.resize(std::max<size_t>(current.size(), journal.end()));
    std::string path;
    if (const FileError error = journal.overlay(current, 0, Blocking::yes, &path))
      return succeeded(error, "read " + path);
    if (std::any_of(acks_.begin(), acks_.end(), [](auto* part) { return !part->aside; }) ||
        hides_old_events(journal, current)) {
      return merge_acks(current, journal.end());
    }
    for (SegmentMember* part : acks_) {
      if (part->pending() && !give_name_back(*part, {})) return false;
    }
    return true;
  }

  /// Reports whether the journal has other bytes in the place of an event that was set aside. If it
  /// does not, it only continues the file or fills its gaps.
  bool hides_old_events(const JournalSlice& journal, ByteSpan current) const {
    const std::vector<std::byte> old = ack_stream(true);
    const uint32_t seed = checksum_seed(incarnation_);
    std::vector<std::byte> overlaid = old;
    for (const JournalSlice::Piece& piece : journal.pieces) {
      if (piece.offset >= old.size()) break;
      std::copy_n(&current[piece.offset], std::min<size_t>(piece.bytes, old.size() - piece.offset),
                  &overlaid[piece.offset]);
    }
    for (auto at = find_whole(old, kFileHeaderBytes, true, seed); at;) {
      const size_t bytes = decode_event(ByteSpan(old).subspan(*at), seed)->bytes;
      if (std::memcmp(&old[*at], &overlaid[*at], bytes) != 0) return true;
      at = find_whole(old, *at + bytes, true, seed);
    }
    return false;
  }

  /// Appends the events of `log` from `from` on to `events`, and returns the end of the last one.
  /// Returns nothing after reporting unknown content.
  std::optional<size_t> copy_events(ByteSpan log, size_t from, const std::string& path,
                                    std::vector<std::byte>& events) {
    const uint32_t seed = checksum_seed(incarnation_);
    size_t end = from;
    for (size_t at = from; at < log.size();) {
      const ByteSpan rest = log.subspan(at);
      if (const auto event = decode_event(rest, seed)) {
        events.insert(events.end(), rest.begin(), rest.begin() + event->bytes);
        end = at += event->bytes;
      } else if (const std::string what = unknown_in_event(rest, seed); !what.empty()) {
        leave_all(unknown_content_text(path, at, what));
        return {};
      } else {
        ++at;
      }
    }
    return end;
  }

  /// Skips a gap at the start of the part, whose events were in the journal.
  size_t start_of_own_events(const SegmentMember& part) const {
    const size_t start = part.header.start;
    const auto first = find_whole(part.bytes, start, true, checksum_seed(incarnation_));
    const auto is_zero = [](std::byte b) { return b == std::byte{0}; };
    return first && std::all_of(&part.bytes[start], &part.bytes[*first], is_zero) ? *first : start;
  }

  /// The broker has written new events at the offsets of those that were set aside. A new part at
  /// the end of the log repeats the old events and then the new ones. Repeating does no harm. The
  /// part begins after the journal's bytes, because those would overrule it.
  bool merge_acks(ByteSpan current, uint64_t journal_end) {
    std::vector<std::byte> events;
    size_t replaced_from = current.size();  // the events before it are older than all old ones
    uint64_t start = std::max<uint64_t>(kFileHeaderBytes, journal_end);
    for (const SegmentMember* part : acks_) {
      if (!part->usable) continue;
      if (!part->aside) {
        start = std::max(start, part->header.start);
        continue;
      }
      if (!copy_events(part->bytes, part->header.start, part->path(), events)) return false;
      replaced_from = std::min(replaced_from, start_of_own_events(*part));
    }
    const auto end =
        copy_events(current, replaced_from, LogStream::part_name(base_, true, 0), events);
    if (!end) return false;
    FileHeader header = acks_.back()->header;
    ++header.part;
    header.incarnation = incarnation_;
    header.start = std::max<uint64_t>(start, *end);
    // The draft lies outside the log's directory, so that no inventory ever lists it.
    const std::string draft = run_.data_dir + "/merged-acks.new";
    const std::string merged = LogStream::part_name(base_, true, header.part);
    const FileError error = replace_file(files_, merged, draft, [&](File& file) {
      if (FileError failed = write_file_header(file, header)) return failed;
      // The file has to reach its start offset even if there are no events.
      return events.empty() ? file.truncate(header.start) : write_at(file, events, header.start);
    });
    if (!succeeded(error, "write " + merged)) return false;
    for (SegmentMember* part : acks_) {
      if (!part->pending()) continue;
      std::string text = "its events were merged into " + merged.substr(directory_.size() + 1);
      if (!keep_original(*part, text) ||
          !succeeded(files_.unlink(part->path()), "remove " + part->path()) || !sync(directory_)) {
        return false;
      }
      report(*part, RestoreOutcome::restored, text);
    }
    return true;
  }

  /// A start takes an open segment before a sealed one for a file that lost its end, unless the
  /// inventory lists it. The broker may have sealed later segments since, so this one is sealed
  /// too. A start seals it without a complaint if the journal holds some of its records.
  std::optional<MissingFooter> footer_to_add() const {
    const SegmentMember& last = *records_.back();
    if (in_use_at_stop(last) || journaled_.has_records) return {};
    auto footer = missing_footer(join_parts({records_.begin(), records_.end()}), incarnation_);
    if (footer && footer->offset < last.header.start) return {};
    return footer;
  }

  void restore_records() {
    for (SegmentMember* part : records_) {
      if (!part->pending()) continue;
      if (!give_name_back(*part, part == records_.back() ? footer_to_add() : std::nullopt)) return;
    }
  }

  const RestoreRun& run_;
  FileSystem& files_;
  const std::string directory_, base_;
  const SegmentKey key_;
  const JournalIndex::Summary journaled_;  // its incarnation is 0 if the journal holds nothing
  std::vector<SegmentMember> members_;
  std::vector<SegmentMember*> records_, acks_;  // ascending by part
  uint64_t incarnation_ = 0;
};

std::vector<DirectoryEntry> list_or_report(const RestoreRun& run, const std::string& directory) {
  auto entries = run.files.list(directory);
  if (entries) return std::move(*entries);
  run.report(RestoreOutcome::error, directory, entries.error().message());
  return {};
}

void restore_lane(const RestoreRun& run, const std::string& directory, const FileHeader& lane) {
  std::map<uint32_t, std::vector<SegmentMember>> segments;
  for (const DirectoryEntry& entry : list_or_report(run, directory)) {
    if (auto member = member_named(directory, entry.name, lane)) {
      segments[member->header.number].push_back(*member);
    } else if (entry.name.ends_with(kAsideSuffix)) {
      run.report(RestoreOutcome::left, directory + "/" + entry.name,
                 "this is not the name of a segment or an ack log");
    }
  }
  for (auto& [number, members] : segments) {
    if (std::any_of(members.begin(), members.end(), [](const auto& m) { return m.aside; }))
      SegmentRestorer(run, directory, std::move(members)).run();
  }
}

}  // namespace

void restore_damaged_files(FileSystem& files, const std::string& data_dir,
                           const RestoreReport& report) {
  const std::string top = data_dir + "/queues";
  // Taking the lock creates a file, which must not happen in a mistyped directory.
  if (const auto queues = files.list(top); !queues)
    return report(RestoreOutcome::error, top, queues.error().message());
  const auto lock = files.lock(data_dir + "/lock");
  if (!lock) {
    const bool held = lock.error() == boost::system::errc::resource_unavailable_try_again;
    return report(
        RestoreOutcome::error, data_dir + "/lock",
        held ? "the data directory is in use; stop the broker first" : lock.error().message());
  }
  const auto inventory = Inventory::read(files, data_dir);
  if (!inventory)
    return report(RestoreOutcome::error, data_dir + "/inventory", inventory.error().message());
  const JournalSnapshot journal(files, data_dir);
  if (!journal.error().empty())
    return report(RestoreOutcome::error, data_dir + kJournalDirectory, journal.error());
  const RestoreRun run{files, data_dir, *inventory, journal.index(), report};
  for (const DirectoryEntry& queue : list_or_report(run, top)) {
    if (!queue.directory) continue;
    for (const DirectoryEntry& lane : list_or_report(run, top + "/" + queue.name)) {
      if (!lane.directory) continue;
      FileHeader header;
      header.queue_id = leading_number<uint64_t>(queue.name, 16);
      header.lane = leading_number<uint8_t>(lane.name, 10);
      restore_lane(run, top + "/" + queue.name + "/" + lane.name, header);
    }
  }
}

}  // namespace tarry
