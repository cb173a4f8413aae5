#include "queue/stream/copier.h"

#include <algorithm>
#include <utility>

#include "tarrymq/amqp/table_writer.h"

namespace tarry {
namespace {

constexpr size_t kCopiesMax = 1024;
constexpr uint64_t kCopiedBytesMax = 4 << 20;

bool has_arrived(std::optional<DeadLetterResult> result) {
  return result == DeadLetterResult::stored || result == DeadLetterResult::stored_in_part;
}

}  // namespace

Copier::Copier(StreamParts& parts, KeptPlace& place)
    : cursor{place.offset}, parts_(parts), place_(place), number_(++parts.last_copier) {
  parts_.copiers[number_] = this;
}

Copier::~Copier() { parts_.copiers.erase(number_); }

bool Copier::may_send() const {
  return !failure && flights_.size() < kCopiesMax && flying_bytes_ < kCopiedBytesMax &&
         parts_.places.has_room_for_moves() && parts_.work.may_send();
}

void Copier::send(const StreamRecord& message, const PropertiesView& properties,
                  OutgoingLetter out) {
  const RecordView& record = message.record;
  if (properties.expiration || properties.has_delivery_count) {
    TableWriter headers(properties.headers);
    headers.erase("x-delivery-count");
    out.header = without_expiration(record.header, properties, headers);
  } else {
    out.header = as_text(record.header);
  }
  DeadLetter& letter = out.letter;
  letter.body = record.body;
  letter.persistent = true;
  letter.convoy = convoy_;
  letter.priority = properties.priority;
  const Position at = position_for(message.offset);
  const bool fed = place_.kind == StreamPlaces::Kind::feed;
  letter.errand = fed ? Errand::none : Errand::move;
  letter.origin = {parts_.queue.id, place_.lane(), at.segment, at.ordinal, !fed};
  letter.origin.birthmark = birthmark_of(record, parts_.queue.id, 0, at);
  const auto sequence = static_cast<uint32_t>(first_flight_ + flights_.size());
  flying_bytes_ +=
      flights_.emplace_back(Flight{message.offset, record.body.size(), letter.routing_keys[0]})
          .bytes;
  ++unanswered_;
  out.send(parts_.queue, uint64_t{number_} << 32 | sequence);
}

void Copier::take_result(StreamParts& parts, uint64_t token, DeadLetterResult result) {
  parts.queue.schedule();
  const auto found = parts.copiers.find(static_cast<uint32_t>(token >> 32));
  if (found == parts.copiers.end()) {
    if (has_arrived(result) && !is_adopted(token)) parts.places.note_move(nullptr, 0, token);
    return;
  }
  Copier& self = *found->second;
  Flight& flight = self.flights_.begin()[static_cast<uint32_t>(token) - self.first_flight_];
  flight.result = result;
  --self.unanswered_;
  if (result == DeadLetterResult::stored_in_part) ++self.in_part;
  self.flying_bytes_ -= flight.bytes;
  const bool no_route = result == DeadLetterResult::no_route || result == DeadLetterResult::cycle;
  if (has_arrived(result)) {
    parts.places.note_move(&self.place_, flight.offset, token);
  } else if (no_route && self.unroutable) {
    ++*self.unroutable;
    flight.result = DeadLetterResult::cycle;
  } else if (!self.failure) {
    self.failure = Failure{result, flight.routing_key};
  }
}

uint64_t Copier::advance() {
  uint64_t arrived = 0;
  for (; !flights_.empty(); flights_.pop_front(), ++first_flight_) {
    const auto result = flights_.front().result;
    if (!has_arrived(result) && !(unroutable && result == DeadLetterResult::cycle)) break;
    arrived += has_arrived(result) ? 1 : 0;
  }
  const uint64_t open = flights_.empty() ? cursor.offset : flights_.front().offset;
  parts_.places.move(place_, std::max(place_.offset, open));
  return arrived;
}

void Copier::rewind() {
  for (; !flights_.empty(); ++first_flight_) flights_.pop_front();
  failure.reset();
  convoy_ = new_convoy();
  cursor = {place_.offset};
}

/// The letter is routed nowhere, and only tells the broker who holds the copy.
void Copier::adopt_move(StreamParts& parts, const Origin& origin, QueueId holder) {
  const uint64_t offset = offset_in({origin.segment, origin.ordinal, 0});
  KeptPlace* place = parts.places.find(StreamPlaces::Kind::feed, std::to_string(holder.value));
  auto& all = parts.places.all();
  if (!place || place->lane() != origin.lane) {
    const auto replay = all.lower_bound({StreamPlaces::Kind::replay, ""});
    place = replay != all.end() && replay->second.lane() == origin.lane ? &replay->second : nullptr;
  }
  const uint64_t token = ++parts.last_adopted;
  OutgoingLetter out;
  out.letter.routing_keys = {""};
  out.letter.origin = origin;
  out.letter.already_in = {holder};
  out.send(parts.queue, token);
  parts.places.note_move(place, offset, token);
}

}  // namespace tarry
