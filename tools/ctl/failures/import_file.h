#pragma once

#include <cstdio>
#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "ctl/client.h"

namespace ctl {

/// The lines of an export, in a file that may be larger than the memory.
class ImportFile {
 public:
  struct Options {
    std::optional<std::string> vhost;  // Without it, each line says its own.
    Query query;
  };
  struct Counts {
    uint64_t imported = 0, skipped = 0, failed = 0;
  };
  using Complaint = std::function<void(uint64_t line, const std::string& reason)>;

  /// Begins with an empty temporary file.
  ImportFile();
  /// "-" is standard input.
  explicit ImportFile(const std::string& name);
  bool append(std::string_view bytes);

  /// Sends the messages in the order that they had in their queues, which an export does not keep.
  /// It adds to `counts` as it goes, so they are right after a Failure too.
  void send(Client& broker, const Options& options, Counts& counts, const Complaint& complain);

 private:
  std::unique_ptr<std::FILE, int (*)(std::FILE*)> file_;
};

}  // namespace ctl
