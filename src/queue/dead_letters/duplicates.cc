// How a duplicate gets to the trash (job-spec 13). It is never in its queue's log, where a crash
// could make it ready, so its publisher or its source keeps it until the confirm.
#include <utility>

#include "queue/dead_letters/dead_letter_stage.h"
#include "queue/shard/queue_shard_impl.h"

namespace tarry {

void DeadLetterStage::discard_duplicate(const PublishRequest& request,
                                        Answers::When first_is_stored) {
  if (request.persistent && queue_.disk_refuses())
    return answers_.confirm(request, Answers::Verdict::no_room);
  if (!queue_.identity.durable || !drops_.is_trash_open(TrashKind::duplicate)) {
    queue_.counts.add(Figure::duplicates_dropped);
    drops_.not_kept(DeathReason::duplicate, 1);
    return answers_.confirm(request, Answers::Verdict::accepted, first_is_stored);
  }
  // A duplicate cannot wait for room, so the publishers wait instead.
  if (queue_.home.letters_held_up()) queue_.home.impl().gate.slow_down(1, request.body.size());
  RecordView record;
  record.route = request.route;
  record.header = request.header;
  record.body = request.body;
  OutgoingLetter out = make_dead_letter(queue_, record, DeathReason::duplicate, 0, {}, {},
                                        TrashKind::duplicate, queue_.now_ms());
  out.letter.persistent = request.persistent;
  // The queue may take later messages of a convoy meanwhile, so a refusal would break its order.
  const Duplicate duplicate{request.from,           request.publish_number, request.channel,
                            request.channel_serial, first_is_stored,        request.convoy == 0};
  to_trash_.enter(1);
  send(out,
       {.letter = {}, .has_source = false, .duplicate = std::make_shared<Duplicate>(duplicate)});
}

void DeadLetterStage::end_duplicate(const Duplicate& duplicate, DeadLetterResult result) {
  to_trash_.leave();
  queue_.schedule();
  if (queue_.gone()) return answers_.confirm(duplicate, Answers::Verdict::refused);
  if (result == DeadLetterResult::no_room && duplicate.may_be_refused)
    return answers_.confirm(duplicate, Answers::Verdict::no_room);
  queue_.counts.add(Figure::duplicates_dropped);
  if (result != DeadLetterResult::stored) drops_.not_kept(DeathReason::duplicate, 1);
  answers_.confirm(duplicate, Answers::Verdict::accepted, duplicate.when);
}

}  // namespace tarry
