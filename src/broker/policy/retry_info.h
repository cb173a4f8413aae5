#pragma once

#include "broker/registry/registry.h"

namespace tarry {

/// Describes the retries that the queue has with these inputs. It needs the registry's lock, and a
/// shared one is enough.
RetryInfo retry_info(const Registry& registry, const Vhost& vhost, const QueueEntry& entry,
                     const QueueInputs& inputs);

}  // namespace tarry
