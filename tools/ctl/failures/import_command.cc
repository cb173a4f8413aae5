// The command that imports what export_messages has written.
#include <iostream>
#include <map>

#include "ctl/failures/import_file.h"
#include "ctl/failures/selection.h"
#include "ctl/terminal.h"

namespace ctl {
namespace {

struct ImportOptions {
  std::string file;
  Json query = Json::object();
  bool dry_run = false;
};

/// Names each bad line. Where very many have one reason, such as a missing queue, it counts them.
class BadLines {
 public:
  void add(uint64_t line, const std::string& reason) {
    if (++counts_[reason] > kNamedMax) return;
    named_.push_back({{"line", line}, {"reason", reason}});
    if (counts_.size() > kReasonsMax) counts_.clear();
  }

  void print(const Session& session, const ImportFile::Counts& counts, bool dry_run) {
    std::ranges::sort(named_, {}, [](const Json& one) { return number_at(one, "line"); });
    if (session.format() == Format::json) {
      return print_object({{"imported", counts.imported},
                           {"skipped", counts.skipped},
                           {"failed", counts.failed},
                           {"lines", named_}},
                          Format::json);
    }
    for (const Json& one : named_)
      std::cerr << "line " << one.at("line") << ": " << cell(one.at("reason")) << "\n";
    for (const auto& [reason, count] : counts_) {
      if (count > kNamedMax)
        std::cerr << counted(count - kNamedMax, "more line") << ": " << printable(reason) << "\n";
    }
    if (dry_run) {
      std::cout << counted(counts.imported, "message")
                << " can be read; this was a dry run, and nothing was changed\n";
      return;
    }
    std::cout << "imported " << counted(counts.imported, "message");
    if (counts.skipped > 0) {
      std::cout << ", and skipped " << counts.skipped
                << " that the queue still has or has imported before (--label imports them again)";
    }
    std::cout << std::endl;
  }

 private:
  static constexpr uint64_t kNamedMax = 20, kReasonsMax = 10'000;
  std::map<std::string, uint64_t> counts_;
  Json::array_t named_;
};

void import_messages(Session& session, const VhostFilter& vhost, const ImportOptions& o) {
  ImportFile::Options options{vhost.name, query_of(o.query)};
  if (o.dry_run) options.query.emplace_back("dry_run", "true");
  ImportFile file(o.file);
  ImportFile::Counts counts;
  BadLines bad;
  const std::string remedy = "run the same command again, which doubles nothing";
  try {
    file.send(session.client(), options, counts,
              [&bad](uint64_t line, const std::string& reason) { bad.add(line, reason); });
  } catch (const Failure& failure) {
    if (counts.imported + counts.failed > 0) bad.print(session, counts, o.dry_run);
    if (failure.code != kExitUnreachable) throw;
    throw Failure{failure.code, failure.line + " To go on, " + remedy + "."};
  }
  bad.print(session, counts, o.dry_run);
  if (counts.failed == 0) return;
  throw Failure{kExitRefused,
                counted(counts.failed, "line") + " cannot be imported; mend that and " + remedy};
}

}  // namespace

void add_import_command(CommandTree& app, Session& session) {
  const Commands<ImportOptions> commands{app, session, kFailureGroup};
  const auto& o = commands.options;
  CLI::App* command = commands.add(
      "import_messages",
      "Brings exported messages back into their queues, with their states, counts and due times",
      import_messages);
  if (!command) return;
  add_required(*command, "file", o->file, "What export_messages has written, or - for stdin");
  add_field(*command, "--target", o->query, "target",
            "Put all messages into this queue, and not into the one that held each")
      ->check(not_empty());
  add_field(*command, "--label", o->query, "label",
            "Any new word, to import again what was imported in the last seven days")
      ->check(not_empty());
  command->add_flag("--dry-run", o->dry_run, "Only check the lines and their queues");
  add_example(*command, "  tarrymqctl import_messages orders.jsonl");
}

}  // namespace ctl
