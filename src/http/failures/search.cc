// Lists, counts and exports the messages that match a filter (retry-spec 48).
#include <array>

#include "http/api/auditor.h"
#include "http/api/common.h"
#include "http/failures/action_words.h"
#include "http/json/filter_json.h"
#include "http/json/message_json.h"
#include "http/json/record_json.h"
#include "tarrymq/broker/management/connections.h"
#include "tarrymq/broker/management/failures.h"
#include "tarrymq/broker/management/node.h"
#include "tarrymq/runtime/error_text.h"
#include "tarrymq/runtime/text.h"

namespace tarry::http {
namespace {

constexpr uint64_t kListedDefault = 50, kListedMax = 500, kExportedAtOnce = 2000;
constexpr std::array kCsvColumns{"id",
                                 "vhost",
                                 "queue",
                                 "stored_in",
                                 "state",
                                 "reason",
                                 "cause",
                                 "attempt",
                                 "failed_at",
                                 "published_at",
                                 "due_at",
                                 "message_id",
                                 "correlation_id",
                                 "exchange",
                                 "routing_key",
                                 "last_error",
                                 "payload_bytes",
                                 "payload_encoding",
                                 "payload"};

/// The history of attempts shows the name to anyone who may read the queue. The rest is for those
/// who may list the connection.
Json holder_json(Management& broker, const Caller& caller, const MessageHolder& holder) {
  const auto connection = broker.connections->find(holder.connection);
  const bool shown = connection && (caller.monitoring() || is_own(caller, connection->info));
  return {{"name", holder.name},
          {"consumer_tag", shown ? text_or_null(holder.consumer_tag) : Json()},
          {"connection", shown ? Json(connection->info.name) : Json()},
          {"channel", shown && holder.channel != 0 ? Json(holder.channel) : Json()},
          {"user", shown ? Json(connection->info.user) : Json()}};
}

ShownMessage shown_found(FoundMessage& message, TimeOfDay day) {
  ShownMessage shown = shown_waiting(message, day);
  Json& out = shown.fields;
  out["failed_at"] = message.rejected_ms == 0 ? Json() : out["rejected_at"];
  for (const char* key : {"rejected_at", "delivery_count", "expires", "planned"}) out.erase(key);
  if (message.due_ms == 0) out["due_at"] = nullptr;
  out["vhost"] = message.vhost;
  out["queue"] = message.queue;
  out["stored_in"] = message.stored_in;
  out["state"] = message_state_name(message.state);
  out["reason"] = text_or_null(message.reason);
  out["error_line"] = text_or_null(error_line(message.last_error));
  out["cause"] = text_or_null(message.cause);
  out["cause_id"] = text_or_null(message.cause_id);
  out["last_attempt"] = message.last_attempt;
  out["snoozed"] = message.snoozed;
  out["published_at"] = day.from_broker_ms(message.published_ms);
  out["attempts"] = Json::array();
  for (const Attempt& attempt : message.attempts) {
    out["attempts"].push_back({{"attempt", attempt.number},
                               {"time", attempt.time_of_day_ms},
                               {"consumer", attempt.consumer},
                               {"kind", attempt.kind},
                               {"error", text_or_null(attempt.error)}});
  }
  return shown;
}

/// A spreadsheet runs a cell that begins like a formula, even in quotes, unless an apostrophe comes
/// first.
std::string csv_cell(std::string_view text) {
  const size_t first = std::min(text.find_first_not_of(' '), text.size());
  std::string cell = text.substr(first, 1).find_first_of("=+-@\t\r\n") == 0 ? "\"'" : "\"";
  for (const char c : text) cell.append(c == '"' ? 2 : 1, c);
  return cell + '"';
}

/// A letter is stored as a new message, but a row tells how it was published. No header has the
/// time of that.
void tell_as_published(Json& fields) {
  const Json& state = fields["state"];
  if (state != "dead" && state != "dropped" && state != "discarded") return;
  const Json::json_pointer newest("/properties/headers/x-death/0"), key("/routing-keys/0");
  const Json death = state == "dead" && fields.contains(newest) ? fields[newest] : Json();
  if (death.contains(key) && audit_field(death, "queue") == fields["queue"]) {
    fields["exchange"] = audit_field(death, "exchange");
    fields["routing_key"] = death[key];
  }
  fields["published_at"] = nullptr;
}

void append_csv_row(std::string& text, ShownMessage message) {
  Json& fields = message.fields;
  tell_as_published(fields);
  for (const char* key : {"message_id", "correlation_id"}) fields[key] = fields["properties"][key];
  fields["payload"] = message.as_text ? message.payload : base64_encode(message.payload);
  for (const std::string_view column : kCsvColumns) {
    const Json& value = fields[column];
    if (column.ends_with("_at") && value.is_number()) {
      text += utc_text(value.get<int64_t>()) + "Z";
    } else if (!value.is_null()) {
      text += value.is_string() ? csv_cell(value.get_ref<const std::string&>()) : value.dump();
    }
    text += column == kCsvColumns.back() ? "\r\n" : ",";
  }
}

/// Sends one page, or all pages of an export. It asks for the next one only when the client has
/// taken the one before it.
struct SearchTask : std::enable_shared_from_this<SearchTask> {
  void ask(const Responder& responder) {
    SearchQuery asked = query;
    asked.cancelled = [responder] { return responder.abandoned(); };
    const auto send = [self = shared_from_this(), responder](MessagePage found) {
      const auto page = std::make_shared<MessagePage>(std::move(found));
      self->format == "json" ? self->send_page(page, responder) : self->send_part(page, responder);
    };
    broker->failures->search(login, vhost, std::move(asked),
                             answer_later<MessagePage>(responder, send));
  }

  BodyWriter writer_of(const std::shared_ptr<MessagePage>& page, std::string end,
                       char between) const {
    const auto show = [page, day = day, broker = broker, caller = caller,
                       is_export = format == "jsonl"](size_t i) {
      Json record = is_export ? record_json(page->messages[i]) : Json();
      ShownMessage shown = shown_found(page->messages[i], day);
      if (is_export) shown.fields["record"] = std::move(record);
      const auto& holder = page->messages[i].holder;
      shown.fields["holder"] = holder ? holder_json(*broker, caller, *holder) : Json();
      shown.fields["delivered_at"] =
          holder ? Json(day.from_broker_ms(holder->delivered_ms)) : Json();
      return shown;
    };
    if (format != "csv")
      return messages_writer(page->messages.size(), show, std::move(end), between);
    return [show, count = page->messages.size(), next = size_t{0}](std::string& text) mutable {
      for (const size_t full = text.size() + kPieceBytes / 8; next < count && text.size() < full;)
        append_csv_row(text, show(next++));
      return next < count;
    };
  }

  void send_page(const std::shared_ptr<MessagePage>& page, const Responder& responder) const {
    note_unreadable(page->unsearched.unreadable, page->problems);
    Json about{{"next", page->next ? Json(page->next->text()) : Json()},
               {"hidden", page->unsearched.unreadable},
               {"problems", page->problems}};
    if (const auto sentences = unsearched_sentences(page->unsearched); !sentences.empty())
      about["unsearched"] = sentences;
    const MatchCounts& counts = page->counts;
    if (query.counts)
      about["matched"] = {
          {"waiting", counts.waiting}, {"dead", counts.dead}, {"ready", counts.ready}};
    if (query.counts && shows_dropped(query.filter, counts))
      about["matched"]["dropped"] = counts.dropped;
    if (query.counts && counts.discarded > 0) about["matched"]["discarded"] = counts.discarded;
    if (query.counts && counts.planned > 0) about["matched"]["planned"] = counts.planned;
    if (query.counts && std::ranges::count(query.filter.states, MessageState::unacked) > 0)
      about["matched"]["unacked"] = counts.unacked;
    send_in_pieces(responder, Response::text(R"({"items":[)"),
                   writer_of(page, "]," + json_text(about).substr(1), ','));
  }

  /// An export that lacks a queue must not look complete, so it ends with an error.
  void send_part(const std::shared_ptr<MessagePage>& page, const Responder& responder) {
    if (!page->problems.empty())
      return responder.send(error_response(PeerError::soft(506, page->problems.front())));
    Response part =
        Response::text("", format == "csv" ? "text/csv; charset=utf-8" : "application/jsonl");
    part.headers = {{"Content-Disposition", "attachment; filename=\"messages." + format + "\""}};
    if (!std::exchange(has_begun, true) && format == "csv") {
      for (const std::string_view column : kCsvColumns)
        part.body.append(column).append(column == kCsvColumns.back() ? "\r\n" : ",");
    }
    query.after = page->next;
    if (page->next)
      part.rest = [self = shared_from_this()](const Responder& to) {
        to.go_on_later([self, to] { self->ask(to); });
      };
    send_in_pieces(responder, std::move(part),
                   writer_of(page, page->messages.empty() ? "" : "\n", '\n'));
  }

  Management* broker = nullptr;
  Caller caller;
  Login login;
  std::string vhost, format;
  SearchQuery query;
  TimeOfDay day;
  bool has_begun = false;
};

/// Returns what is wrong with the request's query, or "".
std::string read_search(Context& context, const Request& request, SearchTask& task) {
  task.format = request.query_text("format", "json");
  const bool exports = task.format != "json";
  if (exports && task.format != "csv" && task.format != "jsonl")
    return "'format' must be json, jsonl or csv";
  // A spreadsheet takes no more than this in a cell.
  constexpr uint64_t kCellBytesMax = 24'000;
  std::optional<uint64_t> limit = kListedDefault, payload = task.format == "jsonl" ? UINT32_MAX
                                                            : exports ? kCellBytesMax
                                                                      : kPayloadBytesDefault;
  std::string error;
  if (!query_number(request, "limit", 0, kListedMax, limit, error) ||
      !query_number(request, "payload_bytes", 0,
                    task.format == "csv" ? kCellBytesMax : kWaitingPayloadBytesMax, payload, error))
    return error;
  SearchQuery& query = task.query;
  if (const std::string* cursor = request.query_value("cursor")) {
    query.after = MessageKey::parse(*cursor);
    if (!query.after) return "'cursor' must be the value of 'next' in an earlier answer";
  }
  const std::string unacked = request.query_text("unacked", "true");
  if (unacked != "true" && unacked != "false") return "'unacked' must be true or false";
  query.with_unacked = unacked == "true";
  query.counts = !exports && !query.after && !request.query_flag("skip_counts");
  query.limit = exports ? kExportedAtOnce : *limit;
  query.payload_bytes = static_cast<uint32_t>(*payload);

  FilterTerms terms;
  for (const auto& [key, value] : request.query) {
    if (key == "skip_counts" || key == "unacked") continue;
    if (key != "limit" && key != "cursor" && key != "payload_bytes" && key != "format")
      terms.emplace_back(key, value);
  }
  const Json none;
  BodyReader reader(none);
  query.filter = wide_filter_of_terms(context, terms, reader, query.or_held);
  if (query.filter.states.empty() && query.filter.ids.empty() && !query.filter.any_state)
    query.filter.states = {MessageState::waiting, MessageState::dead};
  return reader.reason().value_or("");
}

void search_messages(Context& context, std::shared_ptr<Request> request, Responder responder) {
  const auto task = std::make_shared<SearchTask>();
  if (const std::string error = read_search(context, *request, *task); !error.empty())
    return responder.send(Response::bad_request(error));
  task->broker = &context.broker;
  task->caller = request->caller;
  task->login = login_of(*request);
  task->vhost = request->scope_vhost;
  task->day = context.broker.node->time_of_day();
  task->ask(responder);
}

}  // namespace

void add_search_routes(Router& router, Context& context) {
  const Routes add{router, context, "Failures"};
  add(kGet, "/api/messages", in_vhost(search_messages),
      "Lists, counts or exports the messages that match a filter")
      .on(Work::searching)
      .query(kWideFilterFields)
      .query({{"limit payload_bytes", Field::integer},
              "cursor format",
              {"skip_counts unacked", Field::flag}})
      .produces("application/json application/jsonl text/csv")
      .also("/api/messages/{vhost}");
}

}  // namespace tarry::http
