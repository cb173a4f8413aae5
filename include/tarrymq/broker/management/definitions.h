#pragma once

#include "tarrymq/broker/management.h"

namespace tarry {

/// Definitions in RabbitMQ's JSON format. The vhost "" stands for all vhosts.
class DefinitionOperations {
 public:
  virtual ~DefinitionOperations() = default;
  virtual Result<std::string, PeerError> export_json(const std::string& vhost) = 0;
  /// Adds what is missing; what is there already keeps its arguments. Nothing is done when the JSON
  /// is malformed (400). An `owner` gets the links and schedules that name none, and "" refuses
  /// them.
  virtual void import_json(const std::string& vhost, std::string json, Answer<ImportReport> answer,
                           const std::optional<std::string>& owner = {}) = 0;
  /// Changes nothing, and returns as JSON what that import would report and change. It takes about
  /// as long as a few exports, so a shard must not call it.
  virtual Result<std::string, PeerError> dry_run_json(const std::string& vhost,
                                                      const std::string& json,
                                                      const std::optional<std::string>& owner) = 0;
};

}  // namespace tarry
