#include "queue/stream/readers.h"

#include <algorithm>
#include <utility>

#include "queue/consumers/passes.h"
#include "tarrymq/amqp/table_view.h"

namespace tarry {
namespace {

// A pass reads this much for all consumers together. What it has read stays until the turn's end.
constexpr uint64_t kStreamPassBytes = 1 << 20;

/// Recognizes the tags of the broker, of pika and aio-pika, and of kombu.
bool is_generated(std::string_view tag) {
  constexpr size_t kRandomDigits = 32;
  return tag.starts_with("amq.ctag-") ||
         (tag.starts_with("ctag") && tag.find('.') + 1 + kRandomDigits == tag.size()) ||
         (tag.starts_with("None") && tag.find_first_not_of("0123456789", 4) == tag.npos);
}

void erase_range(std::map<uint64_t, uint64_t>& ranges, uint64_t first, uint64_t end) {
  auto it = ranges.upper_bound(first);
  if (it != ranges.begin() && std::prev(it)->second > first) --it;
  while (it != ranges.end() && it->first < end) {
    const auto [range_first, range_end] = *it;
    it = ranges.erase(it);
    if (range_first < first) ranges.emplace(range_first, first);
    if (range_end > end) ranges.emplace(end, range_end);
  }
}

}  // namespace

StreamConsumer* Readers::find(ConsumerId id) {
  const auto found = by_id_.find(id);
  return found == by_id_.end() ? nullptr : &*found->second;
}

std::vector<ConsumerInfo> Readers::infos() const {
  std::vector<ConsumerInfo> infos;
  for (const StreamConsumer& reader : all_) {
    if (reader.left) continue;
    ConsumerInfo& info = infos.emplace_back(reader.info());
    info.offset = reader.active ? reader.cursor.offset : reader.place->offset;
    info.lag = contents_.log().count_from(*info.offset);
  }
  return infos;
}

// -- Coming and leaving

Result<ReaderOptions, PeerError> Readers::check(const ConsumeRequest& request) {
  if (queue_.gone()) return queue_.gone_error();
  const std::string stream = "stream " + queue_.label();
  const auto invalid = [&](const std::string& name, const std::string& text) {
    return PeerError::precondition_failed("invalid arg '" + name + "' for " + stream + ": " + text);
  };
  if (request.prefetch == 0) {
    return PeerError::precondition_failed("consumer prefetch count is not set for " + stream +
                                          "; call basic.qos with global = false first");
  }
  if (request.no_ack)
    return PeerError::connection(540, "automatic acknowledgement not supported by " + stream);
  if (request.channel_limited)
    return PeerError::connection(540, "global qos not supported by " + stream);
  if (find_field(as_bytes(request.arguments), "x-priority"))
    return invalid("x-priority", "each consumer of a stream gets every message");
  auto options = ReaderOptions::parse(as_bytes(request.arguments));
  if (!options) return invalid(options.error().argument, options.error().text);
  if (options->tracked && is_generated(request.tag)) {
    return invalid("x-stream-automatic-offset-tracking",
                   "the offset is stored under the consumer tag, so give it one of your own");
  }
  if (options->tracked && !places_.find(StreamPlaces::Kind::reader, request.tag)) {
    if (auto full = places_.check_room()) return *full;
  }
  return std::move(*options);
}

void Readers::add(ConsumeRequest request, uint64_t token) {
  auto options = check(request);
  if (!options) return answers_.reply_at_turn_end(request.from, token, {.error = options.error()});
  if (request.arguments.size() > kShownArgumentBytesMax) request.arguments = std::string();
  StreamConsumer& reader = all_.emplace_back();
  by_id_[request.consumer] = std::prev(all_.end());
  reader.request = std::move(request);
  reader.reply_token = token;
  reader.filter = std::move(options->filter);
  reader.cursor = contents_.cursor_at(options->from);
  if (!options->tracked) return answer(reader);

  KeptPlace* known = places_.find(StreamPlaces::Kind::reader, reader.request.tag);
  reader.place =
      known ? known
            : &places_.add(StreamPlaces::Kind::reader, reader.request.tag, reader.cursor.offset);
  reader.place->consumers.push_back(reader.id());
  reader.active = reader.place->consumers.size() == 1;
  if (known && reader.active) restart(*known);
  if (known || queue_.disk_refuses()) return answer(reader);
  // If a crash lost the place, the reader would begin anew and could miss what came meanwhile.
  places_.store([this, id = reader.id()] {
    if (StreamConsumer* waiting = find(id)) answer(*waiting);
  });
}

void Readers::answer(StreamConsumer& reader, std::optional<PeerError> error) {
  if (const auto token = std::exchange(reader.reply_token, std::nullopt))
    answers_.reply_at_turn_end(reader.request.from, *token, {.error = std::move(error)});
  refresh(reader);
}

void Readers::remove(ConsumerId id) {
  StreamConsumer* reader = find(id);
  if (!reader || reader->left) return;
  queue_.schedule();
  const bool was_active = std::exchange(reader->active, false);
  reader->left = true;
  ++leavers_;
  answer(*reader);
  KeptPlace* place = reader->place;
  if (place && was_active && !reader->unsettled.empty()) {
    place->leaver = id;
  } else {
    erase(*reader);
  }
  if (!place) return;
  std::erase(place->consumers, id);
  if (was_active && !place->consumers.empty()) restart(*place);
}

void Readers::erase(StreamConsumer& reader) {
  --leavers_;
  all_.erase(by_id_.extract(reader.id()).mapped());
}

void Readers::restart(KeptPlace& place) {
  if (StreamConsumer* leaver = find(std::exchange(place.leaver, {}))) erase(*leaver);
  if (place.consumers.empty()) return;
  StreamConsumer& reader = *find(place.consumers.front());
  reader.active = true;
  reader.cursor = {std::max(place.offset, contents_.log().first_offset())};
  reader.unsettled.clear();
  reader.first_returned = UINT64_MAX;
  ++reader.era;
  reader.in_line.unlink();
  refresh(reader);
}

void Readers::end() {
  for (StreamConsumer& reader : all_) {
    reader.left |= reader.reply_token.has_value();
    answer(reader, queue_.gone_error());
  }
  all_.remove_if([](const StreamConsumer& reader) { return reader.left; });
  std::list<StreamConsumer> cancelled = std::move(all_);
  close();
  cancel_in_slices(queue_.home, std::move(cancelled));
}

void Readers::close() {
  for (Line* line : {&ready_, &at_end_, &at_disk_}) line->clear();
  by_id_.clear();
  all_.clear();
  leavers_ = 0;
  memory_timer_.cancel();
}

// -- Credit

void Readers::refresh(StreamConsumer& reader) {
  if (reader.capacity() == 0 || reader.reply_token) return reader.in_line.unlink();
  if (reader.in_line.is_linked()) return;
  ready_.push_back(reader);
  queue_.schedule();
}

/// Every outcome makes room, and no message comes again to the same consumer. A named reader's
/// place stays at a message that was given back, so that its next consumer gets that one.
void Readers::settle(Outcome outcome, std::span<const SettleRun> runs) {
  const bool is_done = outcome == Outcome::ack || outcome == Outcome::drop;
  queue_.schedule();
  for (const SettleRun& settled : runs) {
    const uint32_t count = settled.run.count;
    if (outcome == Outcome::ack) {
      queue_.counts.add(Figure::acked, count);
      queue_.counts.add(Figure::acked_manually, count);
    } else if (outcome <= Outcome::drop) {
      queue_.counts.add(Figure::rejected, count);
    }
    StreamConsumer* reader = find(settled.consumer);
    if (!reader) continue;
    reader->outstanding -= std::min(reader->outstanding, count);
    refresh(*reader);
    if (!reader->place || settled.lane != reader->era) continue;
    const uint64_t first = offset_in(settled.run.first);
    erase_range(reader->unsettled, first, first + count);
    if (!is_done) reader->first_returned = std::min(reader->first_returned, first);
    track(*reader);
    if (reader->left && reader->unsettled.empty()) erase(*reader);
  }
}

void Readers::track(StreamConsumer& reader) {
  const uint64_t open =
      reader.unsettled.empty() ? reader.cursor.offset : reader.unsettled.begin()->first;
  places_.move(*reader.place,
               std::max(reader.place->offset, std::min(open, reader.first_returned)));
}

void Readers::set_paused(ConsumerId id, bool paused) {
  StreamConsumer* reader = find(id);
  if (!reader) return;
  reader->paused = paused;
  refresh(*reader);
}

void Readers::note_arrived(ConsumerId id, uint64_t bytes) {
  StreamConsumer* reader = find(id);
  if (!reader) return;
  reader->travelling_bytes -= bytes;
  reader->update_charge();
  if (!reader->in_line.is_linked()) refresh(*reader);
}

// -- A pass

void Readers::deliver() {
  if (contents_.take_woken()) ready_.splice(ready_.begin(), at_disk_);
  if (std::exchange(seen_end_, contents_.readable_end()) != contents_.readable_end())
    ready_.splice(ready_.end(), at_end_);
  const uint64_t each = connection_memory.output.tight() ? kTightPassBytes : kPassBytes;
  const uint64_t allowed =
      std::min(connection_memory.output.left() / kShareOfFreeMemory, kStreamPassBytes);
  uint64_t read = 0;
  for (size_t served = 0; !ready_.empty() && read < allowed && served < kConsumersPerPass;
       ++served) {
    StreamConsumer& reader = ready_.front();
    ready_.pop_front();
    // note_arrived() brings it back.
    if (each == kTightPassBytes && reader.travelling_bytes >= kTightPassBytes) continue;
    read += serve(reader, each);
  }
  if (!at_end_.empty()) contents_.await_more();
  if (ready_.empty()) return;
  if (allowed > 0) return queue_.schedule();
  queue_.schedule_at(memory_timer_, queue_.now_ms() + kMemoryRetryMs);
}

/// Returns how much it has read, which includes what the filter has left out.
uint64_t Readers::serve(StreamConsumer& reader, uint64_t most_bytes) {
  const uint32_t most = reader.capacity();
  const bool filters = !reader.filter.values.empty();
  uint64_t read = 0, bytes = 0;
  StreamRecord found;
  Fetch fetch = Fetch::ok;
  reader.cursor.expected = filters ? UINT16_MAX : most;
  while (batch_.size() < most && read < most_bytes) {
    fetch = contents_.next(reader.cursor, found);
    if (fetch != Fetch::ok) break;
    const uint64_t cost = cost_of(found.record);
    read += cost;
    if (filters && !reader.filter.passes(found.record.header)) continue;
    bytes += cost;
    batch_.push_back({found.record, position_for(found.offset), reader.era, 0, false, false, {}});
    if (!reader.place) continue;
    auto& ranges = reader.unsettled;
    if (ranges.empty() || ranges.rbegin()->second != found.offset)
      ranges.emplace_hint(ranges.end(), found.offset, found.offset);
    ++ranges.rbegin()->second;
  }
  if (reader.place) track(reader);
  (fetch == Fetch::ok ? ready_ : fetch == Fetch::none ? at_end_ : at_disk_).push_back(reader);
  if (!batch_.empty()) send(reader, bytes);
  return read;
}

/// A sink may give any command while it takes a batch, so that call comes last.
void Readers::send(StreamConsumer& reader, uint64_t bytes) {
  const ConsumerId id = reader.id();
  const Requester to = reader.request.from;
  RemoteBatch* remote = queue_.home.impl().addresses.batch_for(to);
  const uint64_t counted = remote ? count_travelling(reader, bytes) : 0;
  reader.outstanding += static_cast<uint32_t>(batch_.size());
  reader.update_charge();
  refresh(reader);
  queue_.counts.add(Figure::delivered, batch_.size());
  if (remote) {
    remote->deliver(queue_.shared_actor(), to.connection, id, batch_, counted);
  } else if (DeliverySink* sink = queue_.home.find_sink(to.connection)) {
    sink->on_deliver(id, batch_);
  } else {
    remove(id);
  }
  batch_.clear();
  if (!connection_memory.output.ample()) batch_.shrink_to_fit();
}

}  // namespace tarry
