#include <algorithm>
#include <cstring>

#include "session/channel.h"
#include "session/connection_impl.h"
#include "session/consume/own_word.h"
#include "session/publish/content_frame.h"
#include "tarrymq/amqp/line_ends.h"
#include "tarrymq/amqp/origin_note.h"
#include "tarrymq/amqp/table_view.h"
#include "tarrymq/runtime/limit_hits.h"
#include "tarrymq/runtime/retry_names.h"
#include "tarrymq/session/publish_checks.h"

namespace tarry {
namespace {

constexpr size_t kCopyOverheadBytes = 32;
constexpr size_t kTargetsAtOnce = 1024;

/// False if publish_alike would find nothing, told by the end of the properties: of messages
/// with an id or a time each, that is where most differ, and to look closer has its price.
bool may_be_alike(ByteSpan first, ByteSpan behind) {
  constexpr size_t kEnd = 16;  // the frame's end, a timestamp and the end of an id before it
  const size_t at = first.size() - kEnd;
  return behind.size() > first.size() &&
         std::memcmp(behind.data() + at, first.data() + at, kEnd) == 0;
}

}  // namespace

size_t Channel::on_publish(ByteSpan payload, ByteSpan rest) {
  PublishFields fields;
  if (!parse_publish(payload, fields)) {
    connection_.fail(nullptr, method_syntax_error(payload));
    return 0;
  }
  if (fields.immediate) {
    connection_.fail(nullptr, PeerError::connection(reply::not_implemented, "immediate=true"));
    return 0;
  }
  // Who only settles by amq.retry is a consumer: an alarm must not keep it from that.
  // A transaction that has begun may finish, because it holds memory or disk space until then.
  if (!is_own_word_route(fields.route) && !(tx_ && tx_->has_messages) &&
      !connection_.admit_publish()) [[unlikely]]
    return ConnectionImpl::kPostponed;
  const uint32_t frame_max = connection_.frame_max();
  const DecodedFrame head = decode_frame(rest, frame_max);
  if (is_content(head, FrameType::header, number) &&
      head.payload.size() >= kContentHeaderFixedBytes) {
    const auto body_size = load_be<uint64_t>(head.payload.data() + 4);
    size_t used = head.total_bytes;
    const std::byte* body = nullptr;  // not a span: it would be copied by a load that is wider than
                                      // the stores before it
    bool whole = body_size == 0;
    if (!whole) {
      const DecodedFrame part = decode_frame(rest.subspan(used), frame_max);
      whole = is_content(part, FrameType::body, number) && part.payload.size() == body_size;
      if (whole) {
        body = part.payload.data();
        used += part.total_bytes;
      }
    }
    if (whole) {
      // Kept, since to clear one costs more than to look at a small header, which sets all of it.
      static thread_local PropertiesView view;
      if (!check_header(head.payload, view)) return used;
      PublishRequest request;
      request.route = fields.route;
      request.header = head.payload;
      request.body = {body, static_cast<size_t>(body_size)};
      if (publish(request, fields.mandatory, view) != Fate::sent_by_cache) return used;
      // The method's frame lies before what we were given, the header's behind it.
      const ByteSpan first(payload.data() - kFrameHeadBytes, rest.data() + head.total_bytes);
      const ByteSpan behind = rest.subspan(used);
      // Rejections has to see each body.
      if (!may_be_alike(first, behind) || rejections_) return used;
      return used + publish_alike(routes_.last_targets(), request, fields.mandatory, first, behind);
    }
  }
  content_.state = Content::State::header;
  content_.route.assign(as_text(fields.route));
  content_.mandatory = fields.mandatory;
  return 0;
}

bool Channel::check_header(ByteSpan payload, PropertiesView& view) {
  if (payload.size() < 2 || load_be<uint16_t>(payload.data()) != class_id::basic) {
    const int got = payload.size() < 2 ? 0 : load_be<uint16_t>(payload.data());
    connection_.fail(
        nullptr, PeerError::connection(reply::unexpected_frame,
                                       "expected content header for class 60, got one for class " +
                                           std::to_string(got) + " instead"));
    return false;
  }
  std::string error;
  if (!PropertiesView::parse_into(payload, view, error)) {
    connection_.fail(nullptr, PeerError::connection(reply::frame_error, error));
    return false;
  }
  const uint64_t most = connection_.settings().max_message_bytes;
  if (view.body_size > most) {
    count_limit_hit(Limit::message_bytes);
    content_ = {};
    connection_.fail(
        this, PeerError::precondition_failed("message size " + std::to_string(view.body_size) +
                                             " is larger than configured max size " +
                                             std::to_string(most) + " (max_message_bytes)"));
    return false;
  }
  return true;
}

bool Channel::check_properties(const PropertiesView& view, uint32_t& ttl_ms) {
  if (!view.user_id && !view.expiration) return true;
  auto checked = check_user_and_expiration(view, connection_.login(), connection_.vhost(), ttl_ms);
  if (!checked) connection_.fail(this, checked.error());
  return checked.has_value();
}

/// Most messages take a route that an earlier one has taken. The cache has only routes to queues.
Channel::Fate Channel::publish(PublishRequest& request, bool mandatory,
                               const PropertiesView& view) {
  if (!check_properties(view, request.ttl_ms)) return Fate::refused;
  if (!only_queue_.empty()) [[unlikely]]
    return publish_to_only_queue(request, mandatory, view);
  if (view.reply_to && is_reply_name(*view.reply_to)) {
    std::string addressed;  // The header gets the address to which the reply has to go.
    if (!address_request(view, request.header, addressed)) return Fate::refused;
    request.header = as_bytes(addressed);
    const Fate fate = route_and_publish(request, mandatory, *PropertiesView::parse(request.header));
    return fate == Fate::sent_by_cache ? Fate::sent : fate;
  }
  if (view.reply_to) connection_.note_reply_to(*view.reply_to);
  return route_and_publish(request, mandatory, view);
}

inline Channel::Fate Channel::route_and_publish(PublishRequest& request, bool mandatory,
                                                const PropertiesView& view) {
  const Way way = cached_way(request.route, view);
  if (!way.targets) return publish_uncached(request, mandatory, view);
  const Fate fate = publish_to_queues(way, request, mandatory, view);
  const bool is_plain = !view.has_death && !view.has_fault;
  return fate == Fate::sent && is_plain ? Fate::sent_by_cache : fate;
}

Channel::Fate Channel::publish_to_queues(const Way& way, PublishRequest& request, bool mandatory,
                                         const PropertiesView& view) {
  const RouteTargets& targets = *way.targets;
  connection_.touch(*this);
  if (rejections_) [[unlikely]]
    rejections_->note_publish(request, targets);
  if (holds_publishes())
    return hold_publish({request.route, request.header, request.body, mandatory});
  request.persistent = view.delivery_mode == 2 || way.held_to_be_stored;
  const auto is_stored = [&] { return request.persistent || any_stores_every_message(targets); };
  if (too_large_to_copy(request.body.bytes().size(), targets.size()) ||
      (request.body.in_transient_file() && is_stored())) [[unlikely]] {
    // The cache may change before the file is written, and routing again would count twice.
    if (&targets != &asked_targets_) asked_exchange_ = routes_.last_figures();
    asked_targets_ = targets;
    content_.way = way;
    content_.way.targets = &asked_targets_;
    return publish_through_file({request.route, request.header, request.body, mandatory},
                                is_stored());
  }
  ++published_;
  request.priority = view.priority;
  request.has_delivery_count = view.has_delivery_count;
  request.has_fault = view.has_fault;
  if (way.nowhere || way.deduplicates || view.has_death || view.has_fault) [[unlikely]]
    post_with_checks(way, request, mandatory, view);
  else
    post(targets, request, mandatory);
  return Fate::sent;
}

[[gnu::noinline]] Channel::Fate Channel::publish_uncached(PublishRequest request, bool mandatory,
                                                          const PropertiesView& view) {
  std::string meant, without_keys;
  if (const RouteParts names = split_route(request.route); has_line_end(names.exchange)) {
    meant = make_route(without_line_ends(names.exchange), names.routing_key);
    request.route = as_bytes(meant);
  }
  if (is_own_word_route(request.route)) {
    if (is_job_cancel(view))
      connection_.id_traffic().cancel(*this, request, mandatory, view);
    else
      OwnWords(*this).take(split_route(request.route).routing_key, view);
    return Fate::for_broker;
  }
  const ByteSpan sent_header = request.header;
  if (view.has_cc || view.has_bcc || view.has_receipt) {
    auto stored = check_sender_keys(view, sent_header);
    if (!stored) {
      connection_.fail(this, stored.error());
      return Fate::refused;
    }
    without_keys = std::move(*stored);
    // A transaction routes its publishes again at the commit.
    if (!holds_publishes()) request.header = as_bytes(without_keys);
  }
  if (!is_reply_route(request.route)) {
    const Way way = ask_way(request.route, view);
    return way.targets ? publish_to_queues(way, request, mandatory, view) : Fate::refused;
  }
  const HeldPublishes::Publish sent{request.route, sent_header, request.body, mandatory};
  connection_.touch(*this);
  if (holds_publishes()) return hold_publish(sent);
  // A reply has no queue to wait in, so it waits in a file while the sockets are behind.
  constexpr size_t kWorthAFileBytes = 16u << 10;
  if (request.body.bytes().size() >= kWorthAFileBytes && connection_memory.output.nearly_full())
    return publish_through_file(sent, false);
  publish_reply(request.route, mandatory, without_hidden_headers(request.header, true),
                request.body);
  return Fate::sent;
}

/// The message has been in a queue of another broker, and goes on from where it was there.
Channel::Fate Channel::publish_to_only_queue(PublishRequest& request, bool mandatory,
                                             const PropertiesView& view) {
  static const PropertiesView without_keys;
  const std::string route = make_route("", only_queue_);
  Way way = cached_way(as_bytes(route), without_keys);
  if (!way.targets && imports_) {
    const uint64_t version = connection_.vhost().topology_version();
    auto queue = connection_.vhost().open_for_import(connection_.login(), only_queue_);
    if (!queue) {
      connection_.fail(this, queue.error());
      return Fate::refused;
    }
    RouteTargets targets{std::move(*queue)};
    way.targets = routes_.put(as_bytes(route), version, targets, nullptr);
  }
  if (!way.targets) way = ask_way(as_bytes(route), without_keys);
  if (!way.targets) return Fate::refused;
  connection_.touch(*this);
  request.persistent = view.delivery_mode == 2 || imports_;
  if (imports_) request.errand = Errand::import;
  if (request.body.in_transient_file() &&
      (request.persistent || any_stores_every_message(*way.targets)))
    return publish_through_file({request.route, request.header, request.body, mandatory}, true);
  ++published_;
  request.priority = view.priority;
  // A dead letter has lost its expiration, so a client has published this message again.
  request.hops = view.has_death && !view.expiration && !imports_ ? 1 : 0;
  request.has_delivery_count = view.has_delivery_count;
  request.has_fault = view.has_fault;
  if (view.has_delivery_count) {
    const int64_t count = field_integer(*find_field(view.headers, "x-delivery-count")).value_or(0);
    request.counter = static_cast<uint32_t>(std::clamp<int64_t>(count, 0, INT32_MAX));
  }
  post(*way.targets, request, mandatory);
  return Fate::sent;
}

/// A publish in a transaction counts only when the commit routes it again.
inline Channel::Way Channel::cached_way(ByteSpan route, const PropertiesView& view) {
  if (view.has_cc || view.has_bcc || view.has_receipt) return {};
  const RouteTargets* known = routes_.find(route, connection_.vhost().topology_version());
  if (known && holds_publishes()) routes_.forget_use();
  return {known};
}

Channel::Way Channel::ask_way(ByteSpan route, const PropertiesView& view) {
  VhostPort& vhost = connection_.vhost();
  const uint64_t version = vhost.topology_version();
  const bool counts = !holds_publishes();
  const RouteParts names = split_route(route);
  if (names.exchange.empty() && is_companion_name(names.routing_key)) {
    connection_.fail(this, PeerError::access_refused(
                               "queue '" + std::string(names.routing_key) + "' in vhost '" +
                               vhost.name() + "' is internal: clients cannot publish to it"));
    return {};
  }
  asked_targets_.clear();
  auto routed =
      vhost.route(connection_.login(), names.exchange, names.routing_key, &view, asked_targets_);
  if (!routed) {
    connection_.fail(this, routed.error());
    return {};
  }
  // A queue that is not in the CPU's caches takes as long as copying this much.
  constexpr uint64_t kOtherQueueBytes = 4096;
  if (counts && !asked_targets_.empty() &&
      connection_.spread().first_reaches(asked_targets_.front()->id))
    connection_.note_copies(kOtherQueueBytes);
  Way way{&asked_targets_, routed->nowhere, routed->deduplicates, routed->held_to_be_stored};
  if (routed->cacheable && !view.has_cc && !view.has_bcc) {
    way.targets = routes_.put(route, version, asked_targets_, std::move(routed->figures));
    asked_targets_.clear();
    if (!counts) routes_.forget_use();
    return way;
  }
  if (routed->figures && counts) routed->figures->add(1, asked_targets_.size());
  if (asked_targets_.empty() || routed->nowhere) asked_exchange_ = std::move(routed->figures);
  return way;
}

/// An exchange does not note what reaches no queue, and forgets what a queue refuses
/// (settle_noted), because the publisher is told so and sends it again.
[[gnu::noinline]] void Channel::post_with_checks(const Way& way, PublishRequest request,
                                                 bool mandatory, const PropertiesView& view) {
  const RouteTargets& targets = *way.targets;
  VhostPort& vhost = connection_.vhost();
  if (way.nowhere && mandatory) asked_targets_.clear();  // Such a way is not in the cache.
  Noted noted;
  if (way.deduplicates && !targets.empty()) {
    noted.exchange = split_route(request.route).exchange;
    if (vhost.seen_before(noted.exchange, view, noted.value)) {
      connection_.count_size(request.body.size());
      return post_copies({}, request, nullptr);
    }
  }
  std::string with_note;
  if ((view.has_death || view.has_fault) && !targets.empty()) {
    if (const auto from = vhost.usable_origins(connection_.login(), request.route, view, targets))
      request.header = as_bytes(with_note = with_origin_note(request.header, *from));
  }
  post(targets, request, mandatory, noted.value.empty() ? nullptr : &noted);
}

void Channel::post(const RouteTargets& targets, PublishRequest& request, bool mandatory,
                   Noted* noted) {
  connection_.count_size(request.body.size());
  if (targets.empty()) {
    request.header = without_hidden_headers(request.header, true);
    if (const auto& exchange =
            &targets == &asked_targets_ ? asked_exchange_ : routes_.last_figures())
      (mandatory ? exchange->returned : exchange->dropped).fetch_add(1, std::memory_order_relaxed);
    if (mandatory && unproven_) {
      connection_.note_published();
      return return_when_proven(request);
    }
    if (mandatory)
      return_unroutable(request.route, request.header, request.body);
    else
      ++unroutable_;
  }
  post_copies(targets, request, noted);
}

[[gnu::always_inline]] inline void Channel::post_copies(const RouteTargets& targets,
                                                        PublishRequest& request, Noted* noted) {
  if (confirms_) {
    request.publish_number = expect_confirm(static_cast<uint32_t>(targets.size()));
    request.convoy = convoy_;
  } else if (tx_) {
    request.publish_number = ++tx_publish_number_;
    tx_->stores_left += targets.size();
  }
  request.from = connection_.requester();
  if (request.publish_number != 0) {
    request.channel = number;
    request.channel_serial = serial;
    if (noted) [[unlikely]]
      noted_in_.emplace(request.publish_number, std::move(*noted));
  }
  connection_.note_published();
  const size_t bytes = kCopyOverheadBytes + request.route.size() + request.header.size() +
                       request.body.bytes().size();
  if (targets.size() > 1) {
    connection_.note_copies((targets.size() - 1) * bytes);
    if (targets.size() > kTargetsAtOnce) return post_in_slices(targets, request);
  }
  QueueSpread& spread = connection_.spread();
  if (!targets.empty()) spread.count_message(bytes);
  for (const auto& queue : targets) {
    spread.count_copy(queue->id, bytes);
    connection_.placement().note_use(queue->shard(), 1);
    connection_.before_publish(queue);
    queue->publish(request);
  }
}

void Channel::settle_noted(uint64_t tag, bool multiple, bool ack) {
  const auto end = noted_in_.upper_bound(tag);
  const auto begin = multiple ? noted_in_.begin() : noted_in_.lower_bound(tag);
  if (!ack) {
    for (auto it = begin; it != end; ++it) {
      connection_.vhost().forget_seen(it->second.exchange, it->second.value);
    }
  }
  noted_in_.erase(begin, end);
}

void Channel::return_unroutable(ByteSpan route, ByteSpan header, Body body) {
  // Those before it are not answered behind it: with `multiple`, its own confirm would swallow
  // theirs, and a client that takes the next confirm after a return for the returned message's
  // would take the wrong one.
  flush_confirms();
  const RouteParts names = split_route(route);
  connection_.send(number, method::BasicReturn{reply::no_route, reply::name(reply::no_route),
                                               names.exchange, names.routing_key});
  append_content(connection_.outbound(), number, connection_.fit_into_frame(header), body.bytes(),
                 connection_.frame_max());
  send_if_in_file(body, 0);
  ++returned_;
}

void Channel::on_confirm(const ConfirmRange& range) {
  if (confirms_) {
    confirms_->settle(range.first, range.last, range.refused);
    if (unproven_) unproven_->answered = std::max(unproven_->answered, range.last);
    // A client that also consumes may be waiting for this confirm before it takes more.
    if (connection_.consumer_count() == 0) {
      if (!pace_)
        pace_ = std::make_unique<ConfirmPace>(connection_, [this] { connection_.touch(*this); });
      if (range.ahead) pace_->note_ahead(range.last - range.first + 1);
    }
  } else if (tx_ && tx_->committing) {
    const uint64_t count = range.last - range.first + 1;
    tx_->stores_left -= std::min(tx_->stores_left, count);
    if (range.refused) {
      tx_->refused += count;
      for (uint64_t n = range.first; n <= range.last && !noted_in_.empty(); ++n) {
        settle_noted(n, false, false);
      }
    }
  }
  connection_.touch(*this);
}

void Channel::flush_confirms() {
  if (!confirms_ || !confirms_->dirty()) return;
  confirms_->flush([this](uint64_t tag, bool multiple, bool ack) {
    if (!noted_in_.empty()) [[unlikely]]
      settle_noted(tag, multiple, ack);
    if (ack) {
      connection_.send(number, method::BasicAck{tag, multiple});
    } else {
      connection_.send(number, method::BasicNack{tag, multiple, true});
      ++nacked_publishes_;  // Confirms never tells of several refusals at once.
    }
  });
  confirmed_ = confirms_->next_number() - 1 - confirms_->outstanding() - nacked_publishes_;
}

}  // namespace tarry
