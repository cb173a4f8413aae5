#include "http/json/filter_json.h"

#include "tarrymq/broker/management/audit.h"
#include "tarrymq/broker/management/node.h"

namespace tarry::http {

namespace {

Result<MessageFilter, std::string> parse_filter(Context& context, const FilterTerms& terms,
                                                std::optional<uint64_t> as_of_ms) {
  const TimeOfDay day = context.broker.node->time_of_day();
  return MessageFilter::parse(
      terms, day, as_of_ms ? day.from_broker_ms(*as_of_ms) : present_ms(context.monitor));
}

}  // namespace

std::optional<uint64_t> pin_time(Context& context, Request& request) {
  if (request.confirmed) return static_cast<uint64_t>(request.confirmed->at_ms);
  if (!request.audit.is_dry_run) return std::nullopt;
  // It is rounded down, so that whatever fails during the count lies behind it.
  const uint64_t now_ms = context.broker.node->now().floor_ms();
  request.report.at_ms = static_cast<int64_t>(now_ms);
  return now_ms;
}

MessageFilter filter_of_terms(Context& context, const FilterTerms& terms, BodyReader& reader,
                              std::optional<uint64_t> as_of_ms) {
  auto filter = parse_filter(context, terms, as_of_ms);
  if (filter) return std::move(*filter);
  reader.fail("filter: " + filter.error());
  return {};
}

MessageFilter wide_filter_of_terms(Context& context, FilterTerms terms, BodyReader& reader,
                                   bool& or_held, std::optional<uint64_t> as_of_ms) {
  size_t queues = 0;
  for (auto& [key, value] : terms) {
    if (key == "in_queue") {
      if (value.empty()) reader.fail("filter: 'in_queue' must not be empty");
      or_held = true;
      key = "queue";
    }
    if (key == "queue") ++queues;
  }
  if (or_held && queues > 1)
    reader.fail("filter: 'in_queue' may be given only once, and not with 'queue'");
  auto filter = parse_filter(context, terms, as_of_ms);
  if (filter) return std::move(*filter);
  const bool lists_keys = filter.error().find("valid keys: ") != std::string::npos;
  reader.fail("filter: " + filter.error() + (lists_keys ? ", in_queue" : ""));
  return {};
}

FilterTerms filter_terms(BodyReader& reader, bool skips_unset, bool takes_unacked) {
  FilterTerms terms;
  if (!reader.has("filter")) return terms;
  const Json& object = reader.body()["filter"];
  if (!object.is_object()) reader.fail("'filter' must be an object");
  for (auto term = object.begin(); object.is_object() && term != object.end(); ++term) {
    const std::string& key = term.key();
    const bool may_be_blank = key == "reason" || key == "queue" || key == "header";
    if (skips_unset && may_be_blank && *term == "") continue;
    if (skips_unset && term->is_null() && MessageFilter::is_key(key)) continue;
    const bool is_list = term->is_array() && !term->empty();
    for (const Json& value : is_list ? *term : Json::array({*term})) {
      if (!value.is_string() && !value.is_number_integer() && !value.is_boolean())
        reader.fail("filter: '" + key +
                    "' must be a string, an integer, a boolean or a list of them");
      if (key == "state" && value == "unacked" && !takes_unacked)
        reader.fail(
            "filter: only an erasure takes unacked messages; close their holder's connection, "
            "which "
            "gives them back");
      terms.emplace_back(key, value.is_string() ? value.get<std::string>() : json_text(value));
    }
  }
  return terms;
}

Json filter_json(const MessageFilter& filter, TimeOfDay day) {
  Json object = Json::object();
  for (const auto& [key, value] : filter.terms(day)) {
    if (key == "state" || key == "cause" || key == "id") {
      object[key].push_back(value);
    } else {
      const bool is_text = !key.starts_with("attempt_") && !key.starts_with("failed_") &&
                           !key.starts_with("due_") && key != "halted";
      object[key] = is_text ? Json(value) : Json::parse(value);
    }
  }
  return object;
}

bool read_dry_run(const Request& request, BodyReader& reader) {
  for (const auto& [key, value] : request.query) {
    if (key == "dry_run" || key == "limit" || MessageFilter::is_key(key))
      reader.fail(
          "'" + key +
          "' has no effect in the query of an action; options and the filter belong in its body");
  }
  if (reader.body().contains("dry_run") && !reader.has("dry_run"))
    reader.fail("'dry_run' must be true or false");
  return reader.flag("dry_run", false) || request.audit.is_dry_run;
}

constexpr struct {
  const char *segment, *audit_action, *audit_text;
  WaitingAct act;
} kActions[] = {{"retry", "retry", "retried #", WaitingAct::redeliver},
                {"redeliver", "retry", "retried #", WaitingAct::redeliver},
                {"postpone", "postpone", "postponed #", WaitingAct::postpone},
                {"dead-letter", "dead_letter", "dead-lettered #", WaitingAct::dead_letter},
                {"drop", "drop", "erased #", WaitingAct::drop},
                {"erase", "erase", "erased # and their error texts", WaitingAct::erase}};

Result<WaitingAct, Response> read_action(const Request& request, const std::string& expected) {
  const std::string& name = request.segments.back();
  for (const auto& action : kActions)
    if (name == action.segment && expected.find(name) != std::string::npos) return action.act;
  return Response::not_found("unknown action '" + name + "': expected " + expected);
}

void word_action(AuditEvent& event, const Request& request, const Json&, bool) {
  for (const auto& action : kActions) {
    if (request.segments.back() != action.segment) continue;
    event.action = action.audit_action;
    event.text = action.audit_text;
  }
}

void note_unreadable(uint64_t queues, std::vector<std::string>& problems) {
  if (queues > 0)
    problems.push_back("the user may not read " + counted(queues, "queue", "queues") +
                       " with messages");
}

std::optional<double> read_rate(BodyReader& reader) {
  constexpr double kRateMax = 1'000'000;
  if (!reader.has("rate")) return std::nullopt;
  const auto rate = parse_pace(typed_text(reader, "rate"));
  if (rate > 0 && rate <= kRateMax) return rate;
  reader.fail("'rate' must be " + std::string(kPaceForm) + ", above 0 and at most 1000000/s");
  return std::nullopt;
}

std::string typed_text(const BodyReader& reader, const char* key) {
  const Json value = reader.body().value(key, Json());
  if (value.is_string()) return value.get<std::string>();
  const auto whole = integer_from_json(value);
  return whole ? std::to_string(*whole) : json_text(value);
}

uint64_t read_duration_ms(BodyReader& reader, const char* key, const DurationRule& rule) {
  const auto ms = parse_duration_ms(typed_text(reader, key), rule);
  if (!ms) reader.fail("'" + std::string(key) + "' must be " + duration_form(rule));
  return ms.value_or(0);
}

bool query_instant(Context& context, const Request& request, const char* key, Towards towards,
                   std::optional<uint64_t>& out, std::string& error) {
  const std::string* text = request.query_value(key);
  if (text == nullptr) return true;
  out = parse_instant_ms(*text, present_ms(context.monitor), towards);
  if (!out) error = "'" + std::string(key) + "' must be " + std::string(kInstantForm);
  return out.has_value();
}

}  // namespace tarry::http
