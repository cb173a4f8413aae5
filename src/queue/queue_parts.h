#pragma once

#include "queue/consumers/consumers.h"
#include "queue/consumers/settlement.h"
#include "queue/dead_letters/dead_letter_stage.h"
#include "queue/jobs/running_jobs.h"
#include "queue/ready/expiry.h"
#include "queue/ready/lanes.h"
#include "queue/retries/retries.h"
#include "queue/retries/waiting_messages.h"

namespace tarry {

/// Refers to the parts of one queue, for work that spans several of them, such as jobs and
/// recovery. Such work uses only their public functions.
struct QueueParts {
  QueueContext& queue;
  Lanes& lanes;
  WorkShare& work;
  DeadLetterStage& dead_letters;
  Expiry& expiry;
  RunningJobs& jobs;
  WaitingMessages& waiting;
  Retries& retries;
  Consumers& consumers;
  Settlement& settlement;
};

}  // namespace tarry
