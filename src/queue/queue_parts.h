#pragma once

#include "queue/consumers.h"
#include "queue/dead_letter_stage.h"
#include "queue/errands/errands.h"
#include "queue/expiry.h"
#include "queue/lanes.h"
#include "queue/retries.h"
#include "queue/settlement.h"
#include "queue/waiting_messages.h"

namespace tarry {

/// Refers to the parts of one queue, for work that spans several of them, such as errands and
/// recovery. Such work uses only their public functions.
struct QueueParts {
  QueueContext& queue;
  Lanes& lanes;
  WorkShare& work;
  DeadLetterStage& dead_letters;
  Expiry& expiry;
  Errands& errands;
  WaitingMessages& waiting;
  Retries& retries;
  Consumers& consumers;
  Settlement& settlement;
};

}  // namespace tarry
