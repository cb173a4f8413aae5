#pragma once

#include "tarrymq/broker/management.h"

namespace tarry {

class VhostOperations {
 public:
  virtual ~VhostOperations() = default;
  virtual std::vector<VhostInfo> list(const Scope& scope = {}) = 0;
  /// It visits no queue, so it leaves `totals` at zero.
  virtual std::vector<VhostInfo> list_without_totals(const Scope& scope = {}) = 0;
  /// It includes the trashes of deleted queues, which the totals lack.
  virtual uint64_t messages_in_trash(const std::string& vhost) = 0;
  /// Name, description, tags, default queue type and protection count; limits have a call of their
  /// own.
  virtual void put(VhostInfo info, Answer<bool> answer) = 0;
  virtual void remove(std::string name,
                      Answer<void> answer) = 0;  // its queues and connections go too
  /// max-connections or max-queues; no value: no limit any more. 400: unknown limit, 404: no such
  /// vhost.
  virtual void put_limit(std::string vhost, std::string limit, std::optional<int64_t> value,
                         Answer<void> answer) = 0;
};

}  // namespace tarry
