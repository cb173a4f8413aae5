#pragma once

#include "tarrymq/broker/management.h"
#include "tarrymq/broker/management/preview.h"

namespace tarry {

/// What an import would report and change.
struct ImportPreview {
  /// The objects of one section that are all new, or all replaced.
  struct Changes {
    static constexpr size_t kShownMax = 10;
    uint64_t count = 0;
    std::vector<std::string> shown;  // words such as "change user 'u': another password_hash"
  };
  std::string json;  // the whole answer, with every change and every queue
  std::map<std::string, Changes> created, replaced;  // by section
  uint64_t digest = 0;                               // of all changes
  std::vector<std::string> skipped;
  MessageRisks risks;
};

/// Definitions in RabbitMQ's JSON format. The vhost "" stands for all vhosts.
class DefinitionOperations {
 public:
  virtual ~DefinitionOperations() = default;
  virtual Result<std::string, PeerError> export_json(const std::string& vhost) = 0;
  /// Adds what is missing; what is there already keeps its arguments. Nothing is done when the JSON
  /// is malformed (400). An `owner` gets the links and schedules that name none, and "" refuses
  /// them. If messages leave queues, `removed` gets their number before the answer.
  virtual void import_json(const std::string& vhost, std::string json, Answer<ImportReport> answer,
                           const std::optional<std::string>& owner = {},
                           std::function<void(uint64_t)> removed = {}) = 0;
  /// Changes nothing, and returns what that import would report and change. It takes about
  /// as long as a few exports, so a shard must not call it.
  virtual Result<ImportPreview, PeerError> dry_run(const std::string& vhost,
                                                   const std::string& json,
                                                   const std::optional<std::string>& owner) = 0;
};

}  // namespace tarry
