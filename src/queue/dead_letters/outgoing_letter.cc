#include "queue/dead_letters/outgoing_letter.h"

#include <algorithm>
#include <utility>

#include "queue/dead_letters/dead_letter.h"
#include "queue/dead_letters/removed_letter.h"
#include "tarrymq/amqp/delay.h"
#include "tarrymq/amqp/route.h"

namespace tarry {

void OutgoingLetter::send(QueueContext& queue, uint64_t token) {
  letter.source = &queue.handle();
  letter.token = token;
  letter.exchange = exchange;
  letter.header = header;
  if (queue.letter_watcher) queue.letter_watcher->note_letter(letter);
  queue.letter_sink()->route(letter);
}

static OutgoingLetter make_letter_with_death(const QueueContext& queue, const RecordView& record,
                                             DeathReason reason, uint32_t delivery_count,
                                             std::string_view last_error, std::string_view attempts,
                                             bool to_trash) {
  const QueueSettings& settings = queue.settings();
  Death death;
  death.queue = queue.identity.name;
  death.reason = reason;
  death.time_s = queue.shard.clock().system_now().floor_ms() / 1000;
  death.route = record.route;
  death.header = record.header;
  death.hops = record.hops;
  if (settings.dead_letter_routing_key && !to_trash)
    death.new_routing_key = *settings.dead_letter_routing_key;
  // A redrive that kept the budget brought the count of a delivery from another queue.
  death.delivery_count = std::max(delivery_count, record.counter);
  death.last_error = last_error;
  death.attempts = attempts;
  Rewritten rewritten = rewrite_dead_letter(death);

  OutgoingLetter out{{}, settings.dead_letter_exchange.value_or(""), std::move(rewritten.header)};
  out.letter.routing_keys = std::move(rewritten.routing_keys);
  out.letter.priority = rewritten.priority;
  out.letter.hops = rewritten.hops;
  out.letter.has_delivery_count = rewritten.has_delivery_count;
  out.letter.cycle_queues = std::move(rewritten.cycle_queues);
  return out;
}

OutgoingLetter make_dead_letter(const QueueContext& queue, const RecordView& record,
                                DeathReason reason, uint32_t delivery_count,
                                std::string_view last_error, std::string_view attempts,
                                std::optional<TrashKind> trash, uint64_t removed_ms) {
  OutgoingLetter out =
      is_removal(reason)
          ? make_removed_letter(queue, record, reason, removed_ms, last_error, attempts)
          : make_letter_with_death(queue, record, reason, delivery_count, last_error, attempts,
                                   trash.has_value());
  if (trash) {
    if (!is_removal(reason)) erase_false_mark(out.header);
    out.letter.target = trash_id(queue.id, *trash);
    out.letter.priority = trash == TrashKind::duplicate ? kDuplicatesLane : 0;
    out.letter.shown_route = record.route;
  }
  out.letter.reason = reason;
  out.letter.body = record.body;
  // A restart must not hide a drop. The file of a transient body would have to be copied, though.
  out.letter.persistent =
      record.persistent || (trash && queue.identity.durable && !record.body.in_file());
  return out;
}

std::optional<OutgoingLetter> make_delayed_letter(const QueueContext& queue,
                                                  const RecordView& record) {
  const auto properties = PropertiesView::parse(record.header);
  if (!properties) return std::nullopt;
  ReleasedMessage released = release_from_delay(record.header, *properties);

  OutgoingLetter out{{}, queue.identity.holds_for, std::move(released.header)};
  out.letter.reason = DeathReason::unused;
  out.letter.shown_route = record.route;
  out.letter.routing_keys.emplace_back(split_route(record.route).routing_key);
  for (std::string& key : released.more_keys) out.letter.routing_keys.push_back(std::move(key));
  out.letter.body = record.body;
  out.letter.persistent = record.persistent;
  out.letter.priority = properties->priority;
  out.letter.hops = record.hops;
  out.letter.has_delivery_count = properties->has_delivery_count;
  return out;
}

std::string dead_letter_target_note(const QueueSettings& settings) {
  if (!settings.dead_letter_exchange) return {};
  const auto& key = settings.dead_letter_routing_key;
  return " (dead-letter exchange '" + *settings.dead_letter_exchange + "', " +
         (key ? "routing key '" + *key + "')" : "the message's own routing key)");
}

const char* dead_letter_failure(DeadLetterResult result) {
  switch (result) {
    case DeadLetterResult::stored:
      return "stored";
    case DeadLetterResult::stored_in_part:
      return "one of its targets is full, and only the others have it";
    case DeadLetterResult::no_exchange:
      return "the dead-letter exchange does not exist";
    case DeadLetterResult::no_route:
      return "no queue is bound for it";
    case DeadLetterResult::cycle:
      return "it would enter an automatic dead-letter cycle";
    case DeadLetterResult::refused:
      return "no target has room for it";
    case DeadLetterResult::superseded:
      return "it was cancelled or replaced";
    case DeadLetterResult::several_targets:
      return "it has several targets";
    case DeadLetterResult::no_room:
      return "the disk is full or writes to it fail";
  }
  return "";
}

}  // namespace tarry
