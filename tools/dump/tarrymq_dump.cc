// Shows what a data directory holds, record by record if asked, also a damaged one. Only
// --recover changes files.
#include <sys/stat.h>
#include <unistd.h>

#include <CLI/CLI.hpp>
#include <cinttypes>
#include <cstdio>
#include <map>
#include <string>

#include "storage/files/file_calls.h"
#include "storage/offline/inspect.h"
#include "storage/offline/journal_snapshot.h"
#include "storage/offline/restore.h"
#include "storage/offline/store_digest.h"
#include "storage/rocksdb/rocks_stores.h"
#include "tarrymq/amqp/route.h"
#include "tarrymq/amqp/table_view.h"
#include "tarrymq/io/privacy.h"
#include "tarrymq/runtime/printable.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/version.h"
#include "tarrymq/storage/trash_id.h"

namespace {

using namespace tarry;

struct Wanted {
  std::string data_dir;
  bool records = false, gone = false, definitions = false;
  size_t body_bytes = 60;
  std::string queue;
};

using State = InspectedRecord::State;
using Counts = std::map<State, uint64_t>;
const std::map<State, const char*> kStateWords{{State::fresh, "ready"},
                                               {State::parked, "delayed"},
                                               {State::dying, "dying"},
                                               {State::gone, "gone"}};

struct Totals {
  Counts records;
  uint64_t segments = 0, damage = 0, errors = 0;
};

void print_damage(int indent, const std::string& line, Totals& totals) {
  ++totals.damage;
  std::printf("%*sDAMAGE %s\n", indent, "", line.c_str());
}

void print_error(const std::string& line, Totals& totals) {
  ++totals.errors;
  std::fflush(stdout);
  std::fprintf(stderr, "tarrymq-dump: ERROR %s\n", printable(line).c_str());
}

std::string shown(ByteSpan bytes, size_t most) {
  return printable(utf8_prefix(as_text(bytes), most)) + (bytes.size() > most ? "..." : "");
}

/// Formats the route as "exchange" -> "key". A malformed one is shown as "?" and its bytes.
std::string route_of(const RecordView& view) {
  const auto [exchange, key] = split_route(view.route);
  if (make_route(exchange, key) != as_text(view.route)) return "?" + shown(view.route, 512);
  return "\"" + shown(as_bytes(exchange), 255) + "\" -> \"" + shown(as_bytes(key), 255) + "\"";
}

/// Returns words such as "3 ready, 0 delayed, 0 dying, 1 gone".
std::string counts_text(Counts counts) {
  std::string text;
  for (const auto& [state, word] : kStateWords)
    add_listed(text, std::to_string(counts[state]) + " " + word);
  return text;
}

void print_record(const InspectedRecord& r, const Wanted& wanted) {
  const RecordView view = decode_record(r.bytes.data(), r.head);
  std::printf("      %u at byte %u: %s, published %" PRIu64 ", %s, %u bytes", r.ordinal, r.offset,
              kStateWords.at(r.state), view.published_ms, route_of(view).c_str(),
              body_size(r.bytes.data(), r.head));
  std::string body(as_text(view.body.bytes()));
  if (r.head.has_body_file()) {
    const BodyReference file = r.body_file();
    std::printf(" in %s", file.name().substr(1).c_str());
    // One more byte than wanted shows that the body goes on.
    const size_t bytes = std::min<size_t>(wanted.body_bytes, file.size) + 1;
    body = read_body(posix_file_system(), wanted.data_dir, file, 0, bytes).bytes;
  }
  if (r.counter) std::printf(", delivery count %u", r.counter);
  if (r.delivered) std::printf(", delivered before");
  if (r.state == State::parked) std::printf(", due %" PRIu64, r.due_ms);
  if (view.ttl_ms != kNoTtl) std::printf(", ttl %u ms", view.ttl_ms);
  if (!view.persistent && !r.kept) std::printf(", transient");
  if (r.has_origin) {
    std::printf(", moved from queue %016" PRIx64 " lane %u record %08x/%u", r.origin.queue.value,
                r.origin.lane, r.origin.segment, r.origin.ordinal);
  }
  if (!r.error.empty()) std::printf(", last error \"%s\"", shown(as_bytes(r.error), 200).c_str());
  if (wanted.body_bytes) std::printf(": %s", shown(as_bytes(body), wanted.body_bytes).c_str());
  std::printf("\n");
}

/// Only the body of a message that a start would bring back has to be there.
void verify_body_file(const InspectedRecord& r, const Wanted& wanted, Totals& totals) {
  if (!r.head.has_body_file() || r.state == State::gone) return;
  const BodyReference file = r.body_file();
  if (!file.persistent()) return;
  const BodyFile::Read read = verify_body(posix_file_system(), wanted.data_dir, file, 0, file.size);
  if (read.failure.empty()) return;
  if (!read.damaged) return print_error(read.failure, totals);
  print_damage(6, read.failure, totals);
}

void print_segment(const InspectedSegment& s, const Wanted& wanted, Totals& totals) {
  if (!s.error.empty()) return print_error(s.error, totals);
  Counts counts;
  for (const InspectedRecord& r : s.records) ++counts[r.state], ++totals.records[r.state];
  std::printf("    segment %08x: %s, %" PRIu64
              " bytes, %zu records (%s), %u skipped; ack log of %" PRIu64 " bytes, %" PRIu64
              " events\n",
              s.number, s.sealed ? "sealed" : "open", s.file_bytes, s.records.size(),
              counts_text(counts).c_str(), s.skipped, s.ack_bytes, s.ack_events);
  if (s.journal_bytes + s.journal_ack_bytes > 0) {
    std::printf("      the journal holds %" PRIu64 " bytes of its records and %" PRIu64
                " of its ack log%s\n",
                s.journal_bytes, s.journal_ack_bytes, s.has_files ? "" : "; it has no files");
  }
  for (const std::string& line : s.damage) print_damage(6, line, totals);
  for (const InspectedRecord& r : s.records) verify_body_file(r, wanted, totals);
  ++totals.segments;
  if (!wanted.records) return;
  for (const InspectedRecord& r : s.records) {
    if (r.state != State::gone || wanted.gone) print_record(r, wanted);
  }
}

/// The parts of a key ("kind", zero, then each with its length in front).
std::vector<std::string> parts_of(const std::string& key) {
  std::vector<std::string> parts{key.substr(0, key.find('\0'))};
  for (size_t at = parts[0].size() + 1; at + 4 <= key.size();) {
    const auto bytes = load_be<uint32_t>(as_bytes(key).data() + at);
    if (bytes > key.size() - at - 4) break;
    parts.push_back(key.substr(at + 4, bytes));
    at += 4 + bytes;
  }
  return parts;
}

/// Names of queues by id, and all definitions if wanted.
std::map<uint64_t, std::string> read_definitions(const Wanted& wanted, Totals& totals) {
  std::string error;
  const auto all = inspect_definitions(wanted.data_dir, error);
  std::map<uint64_t, std::string> names;
  std::printf("definitions: %zu\n", all.size());
  if (error.find(": IO error") != std::string::npos)  // RocksDB's name for a failed call
    print_error(error, totals);
  else if (!error.empty())
    print_damage(2, error, totals);
  for (const auto& [key, value] : all) {
    const auto parts = parts_of(key);
    const auto table =
        value.empty() ? FieldTable::decode({}) : decode_enclosing_table(as_bytes(value).subspan(1));
    std::string name;
    for (size_t i = 1; i < parts.size(); ++i)
      name += (i > 1 ? " / " : "") + shown(as_bytes(parts[i]), 300);
    if (wanted.definitions) std::printf("  %s %s\n", parts[0].c_str(), name.c_str());
    const FieldValue* id = table && parts[0] == "queue" ? table->find("id") : nullptr;
    const auto* number = id ? std::get_if<int64_t>(&id->value) : nullptr;
    if (number && parts.size() > 2) {
      names[static_cast<uint64_t>(*number)] = "'" + parts[2] + "' in vhost '" + parts[1] + "'";
    }
  }
  return names;
}

void print_journal(const JournalSnapshot& journal, Totals& totals) {
  if (!journal.error().empty()) return print_error(journal.error(), totals);
  const JournalIndex& index = journal.index();
  const std::vector<SegmentKey> segments = index.segments();
  uint64_t written_bytes = 0, used_bytes = 0;
  for (const auto& file : index.files()) written_bytes += file->end;
  for (const SegmentKey& segment : segments) {
    for (const bool ack_log : {false, true}) {
      const JournalSlice slice = index.slice(segment, ack_log);
      for (const JournalSlice::Piece& piece : slice.pieces) used_bytes += piece.bytes;
    }
  }
  std::printf("journal: %zu files, %" PRIu64 " bytes written, %" PRIu64
              " bytes in use by %zu segments\n",
              index.files().size(), written_bytes, used_bytes, segments.size());
  for (const std::string& line : journal.damage()) print_damage(2, line, totals);
}

void print_lane(const std::string& directory, const LogInJournal& log, const Wanted& wanted,
                Totals& totals) {
  const auto entries = list_if_present(posix_file_system(), directory);
  if (!entries) return print_error(read_failure_text(directory, entries.error()), totals);
  for (const InspectedSegment& segment : inspect_log(posix_file_system(), directory, log))
    print_segment(segment, wanted, totals);
  for (const DirectoryEntry& entry : *entries) {
    if (entry.name.ends_with(".damaged"))
      std::printf("    kept aside: %s (see --recover)\n", entry.name.c_str());
  }
}

void print_queue(const std::string& directory, LogInJournal log, const ListedQueue& queue,
                 const Wanted& wanted, Totals& totals) {
  if (!queue.error.empty()) return print_error(queue.error, totals);
  const std::string prefix = directory + "/";
  for (const std::string& lane : queue.lanes) {
    std::printf("  lane %s\n", lane.c_str());
    log.lane = static_cast<uint8_t>(std::strtoul(lane.c_str(), nullptr, 10));
    print_lane(prefix + lane, log, wanted, totals);
  }
}

int run(const Wanted& wanted) {
  FileSystem& files = posix_file_system();
  Totals totals;
  const auto names = read_definitions(wanted, totals);
  // The journal comes first, so that bytes that leave it meanwhile are found in their files.
  JournalSnapshot journal(files, wanted.data_dir);
  const auto queues = list_logs(files, wanted.data_dir, journal.index());
  if (!queues) {
    std::fprintf(stderr, "tarrymq-dump: %s\n", queues.error().c_str());
    return 2;
  }
  print_journal(journal, totals);
  const std::string prefix = wanted.data_dir + "/queues/";
  for (const auto& [queue, listed] : *queues) {
    const uint64_t id = std::strtoull(queue.c_str(), nullptr, 16);
    const auto named = names.find(tarry::owner_id(tarry::QueueId{id}).value);
    const std::string name = (tarry::is_trash_id(tarry::QueueId{id}) ? "the trash of " : "") +
                             (named == names.end() ? "(no definition)" : named->second);
    if (!wanted.queue.empty() && queue != wanted.queue &&
        !name.starts_with("'" + wanted.queue + "'"))
      continue;
    std::printf("queue %s %s\n", queue.c_str(), printable(name).c_str());
    print_queue(prefix + queue, {.snapshot = &journal, .queue_id = id}, listed, wanted, totals);
  }
  std::printf("%" PRIu64 " segments: %s; %" PRIu64 " findings of damage\n", totals.segments,
              counts_text(totals.records).c_str(), totals.damage);
  if (totals.errors > 0) {
    std::printf("These totals are incomplete because some files could not be read.\n");
    return 2;
  }
  return totals.damage > 0 ? 1 : 0;
}

int print_digest(const std::string& data_dir) {
  const auto print = [](const std::string& line) { std::printf("%s\n", line.c_str()); };
  std::string failure = digest_definitions(data_dir, print);
  if (failure.empty()) failure = digest_segments(posix_file_system(), data_dir, print);
  if (failure.empty()) return 0;
  Totals totals;
  print_error(failure, totals);
  return 2;
}

int recover(const std::string& data_dir) {
  struct stat queues {};
  if (::geteuid() == 0 && ::stat((data_dir + "/queues").c_str(), &queues) == 0 &&
      queues.st_uid != 0) {
    std::fprintf(stderr,
                 "tarrymq-dump: run --recover as the owner of the data (user %u); the broker could "
                 "not write to files that root creates\n",
                 queues.st_uid);
    return 2;
  }
  Totals totals;
  uint64_t restored = 0, left = 0;
  const auto print = [&](RestoreOutcome outcome, const std::string& path, const std::string& text) {
    if (outcome == RestoreOutcome::error) return print_error(path + ": " + text, totals);
    const bool back = outcome == RestoreOutcome::restored;
    ++(back ? restored : left);
    std::printf("%s %s: %s\n", back ? "RESTORED" : "LEFT", path.c_str(), text.c_str());
    std::fflush(stdout);
  };
  restore_damaged_files(posix_file_system(), data_dir, print);
  std::printf("%" PRIu64 " restored, %" PRIu64 " left aside, %" PRIu64 " errors\n", restored, left,
              totals.errors);
  if (totals.errors > 0) return 2;
  return left > 0 ? 1 : 0;
}

}  // namespace

int main(int argc, char** argv) {
  tarry::keep_new_files_private();
  Wanted wanted;
  CLI::App app(
      "Shows the contents of a TarryMQ data directory, including its journal, and reports any "
      "damage.\n"
      "Without --recover it changes nothing, and you can use it while the broker runs.",
      "tarrymq-dump");
  app.set_version_flag("--version", std::string("tarrymq-dump ") + tarry::kBuild);
  app.footer(
      "A message is ready, delayed (waiting for its due time), dying (being dead-lettered) or "
      "gone\n"
      "(settled, but still stored). Times are broker time in ms since 1970.\n\n"
      "The exit status is 0 if everything is intact, 1 if damage was found, and 2 if a file could "
      "not\n"
      "be read. With --recover it is 0 if all files were restored, 1 if some were not, and 2 after "
      "an error.");
  app.add_option("data-dir", wanted.data_dir, "Data directory of the broker")->required();
  app.add_option("--queue", wanted.queue,
                 "Show only this queue, given by its name or the name of its directory");
  app.add_flag("--records", wanted.records, "Print one line for each message that is not gone");
  app.add_flag("--gone", wanted.gone, "With --records, also print the messages that are gone");
  app.add_flag("--definitions", wanted.definitions, "Print one line for each definition");
  app.add_option("--body", wanted.body_bytes,
                 "Number of bytes to show of each message body (default 60)");
  bool recovering = false;
  app.add_flag("--recover", recovering,
               "Restore *.damaged files to their queues; the broker must be stopped")
      ->excludes("--queue", "--records", "--gone", "--definitions", "--body");
  bool digesting = false;
  app.add_flag("--digest", digesting,
               "Print checksums of the content, to compare the stopped nodes of a cluster")
      ->excludes("--queue", "--records", "--gone", "--definitions", "--body", "--recover");
  CLI11_PARSE(app, argc, argv);
  tarry::keep_output_private();
  if (digesting) return print_digest(wanted.data_dir);
  return recovering ? recover(wanted.data_dir) : run(wanted);
}
