#pragma once

#include <memory>

#include "broker/core.h"
#include "broker/definitions/definitions.h"
#include "tarrymq/broker/management.h"
#include "tarrymq/runtime/sandbox_thread.h"
#include "tarrymq/runtime/shard.h"

namespace tarry {

/// A second broker with a copy of the definitions of the real one, on which the real import can
/// run. It stores nothing, logs nothing, starts no link or schedule, and its queues have no
/// messages. It belongs to the thread that made it, which must not be a shard, and that thread may
/// read its registry without the lock.
class Sandbox {
 public:
  /// Reads `real` in slices, as a listing does. Throws if the process has no descriptors left.
  explicit Sandbox(const Core& real);

  ImportReport import(std::shared_ptr<Definitions> definitions);

  const Core& core() const { return core_; }
  const Management& management() const { return management_; }

 private:
  SandboxThread thread_;
  Shard shard_;
  const std::unique_ptr<DefinitionStore> store_;
  Core core_;
  Management management_;
};

}  // namespace tarry
