// Definitions: export and import.
#include "tarrymq/broker/management/definitions.h"

#include "http/api/common.h"
#include "http/failures/risk_words.h"
#include "tarrymq/runtime/utf8.h"

namespace tarry::http {
namespace {

bool lacks_vhost(Context& context, const Request& request) {
  return !request.captures.empty() && !vhost_exists(context, request.capture(0));
}

Response export_definitions(Context& context, const Request& request) {
  const std::string vhost = request.captures.empty() ? "" : request.capture(0);
  if (lacks_vhost(context, request)) return Response::not_found();
  auto text = context.broker.definitions->export_json(vhost);
  if (!text) return error_response(text.error());
  Response response = Response::text(std::move(*text));
  if (const std::string* file = request.query_value("download")) {
    std::string name;
    for (const char c : *file) {
      if (std::isalnum(static_cast<unsigned char>(c)) || c == '.' || c == '-' || c == '_')
        name.push_back(c);
    }
    response.headers.emplace_back("Content-Disposition", "attachment; filename=\"" + name + "\"");
  }
  return response;
}

/// The value of `name` in a header field's parameters: boundary=x or boundary="x". "" if it is not
/// there.
std::string parameter_of(std::string_view field, std::string_view name) {
  const std::string wanted = std::string(name) + "=";
  const size_t at = field.find(wanted);
  if (at == std::string_view::npos) return "";
  std::string_view value = field.substr(at + wanted.size());
  if (value.starts_with('"')) return std::string(value.substr(1, value.find('"', 1) - 1));
  return std::string(value.substr(0, value.find_first_of("; ")));
}

/// The file of a browser's form (multipart/form-data): the content of the first part that names a
/// file, or of the first. None: there is no whole part.
std::optional<std::string> file_of_form(std::string_view body, const std::string& boundary) {
  const std::string line = "--" + boundary;
  std::optional<std::string> first;
  size_t at = body.find(line);
  while (at != std::string_view::npos) {
    at += line.size();
    const size_t head_end = body.find("\r\n\r\n", at);
    const size_t next = body.find("\r\n" + line, at);
    if (head_end == std::string_view::npos || next == std::string_view::npos || next < head_end + 4)
      break;
    const std::string_view head = body.substr(at, head_end - at);
    std::string content(body.substr(head_end + 4, next - head_end - 4));
    if (head.find("filename=") != std::string_view::npos) return content;
    if (!first) first = std::move(content);
    at = next + 2;
  }
  return first;
}

/// A form becomes its file. The error is the 400.
std::optional<Response> unwrap_form(Request& request) {
  if (!request.content_type.starts_with("multipart/form-data")) return std::nullopt;
  const std::string boundary = parameter_of(request.content_type, "boundary");
  auto file = boundary.empty() ? std::nullopt : file_of_form(request.body, boundary);
  if (!file) return Response::bad_request("the form does not contain a definitions file");
  request.body = std::move(*file);
  return std::nullopt;
}

/// Notes how many objects each section has. The error is the 400.
std::optional<Response> count_sections(Request& request) {
  const auto body = body_object(request);
  if (!body) return body.error();
  for (const auto& section : body->items()) {
    if (section.value().is_array() && !section.value().empty())
      request.audit.value[section.key()] = section.value().size();
  }
  return std::nullopt;
}

/// What the import and its dry run take from a request besides its body.
struct ImportTerms {
  std::string vhost;
  std::optional<std::string> owner{};
};

Result<ImportTerms, Response> read_import(Context& context, Request& request) {
  ImportTerms terms{request.captures.empty() ? "" : request.capture(0)};
  if (auto refusal = unwrap_form(request)) return std::move(*refusal);
  if (auto refusal = count_sections(request)) return std::move(*refusal);
  if (request.query_value("owner") != nullptr) {
    const auto named = owner_for(context, request);
    if (!named) return named.error();
    terms.owner = *named;
  } else if (request.caller.token) {
    terms.owner = "";
  }
  return terms;
}

/// A file may have any number of objects, and these may have long values.
std::string short_sentence(const std::string& text) {
  constexpr size_t kBytesMax = 400;
  return text.size() <= kBytesMax ? text : std::string(utf8_prefix(text, kBytesMax)) + "…";
}

void add_skipped(const std::vector<std::string>& lines, std::vector<std::string>& out) {
  constexpr size_t kShownMax = 20;
  for (size_t i = 0; i < std::min(lines.size(), kShownMax); ++i)
    out.push_back(short_sentence("Skipped or changed: " + lines[i]));
  if (lines.size() > kShownMax) {
    out.push_back(counted(lines.size() - kShownMax, "more entry is", "more entries are") +
                  " skipped or changed.");
  }
}

uint64_t add_changes(const std::string& section, const ImportPreview::Changes& changes,
                     const char* verb, std::vector<std::string>& out) {
  for (const std::string& words : changes.shown)
    out.push_back(short_sentence("It will " + words + "."));
  if (changes.count > changes.shown.size()) {
    out.push_back(std::string("It will ") + verb + " " +
                  counted(changes.count - changes.shown.size(), "more object", "more objects") +
                  " of the section " + section + ".");
  }
  return changes.count;
}

/// What gives access or moves messages is a warning even if it is new, because somebody may have
/// deleted it on purpose since the export.
Json report_import(const ImportPreview& preview, const std::string& vhost, Report& report) {
  uint64_t created = 0, replaced = 0;
  for (const auto& [section, changes] : preview.replaced)
    replaced += add_changes(section, changes, "change", report.warnings);
  for (const auto& [section, changes] : preview.created) {
    const bool acts = section == "users" || section.ends_with("permissions") ||
                      section == "parameters" || section == "schedules";
    created += add_changes(section, changes, "create", acts ? report.warnings : report.notes);
  }
  add_skipped(preview.skipped, report.warnings);
  report.summary = "This will create " + counted(created, "object", "objects") + " and change " +
                   std::to_string(replaced) + (vhost.empty() ? "." : " in vhost '" + vhost + "'.");
  report.facts["changes"] = preview.digest;
  Json out{{"created", created}, {"changed", replaced}};
  report_risks(preview.risks, true, report, out);
  return out;
}

/// 204, or 200 with what was left out and why.
void import_definitions(Context& context, std::shared_ptr<Request> request, Responder responder) {
  if (lacks_vhost(context, *request)) return responder.send(Response::not_found());
  const auto terms = read_import(context, *request);
  if (!terms) return responder.send(terms.error());
  DefinitionOperations& definitions = *context.broker.definitions;
  if (request->audit.is_dry_run) {
    const auto preview = definitions.dry_run(terms->vhost, request->body, terms->owner);
    if (!preview) return responder.send(error_response(preview.error()));
    return responder.send(Response::json(report_import(*preview, terms->vhost, request->report)));
  }
  const auto removed = std::make_shared<uint64_t>();
  const auto answer = [request, removed](const ImportReport& report) {
    Response response = report.skipped.empty() ? Response::no_content()
                                               : Response::json(Json{{"skipped", report.skipped}});
    report_removed(*request, *removed, response);
    add_skipped(report.skipped, request->report.warnings);
    return response;
  };
  definitions.import_json(terms->vhost, std::move(request->body), answer_by(responder, answer),
                          terms->owner, [removed](uint64_t count) { *removed = count; });
}

void dry_run_import(Context& context, std::shared_ptr<Request> request, Responder responder) {
  // The reason tells this from the 404 of a broker without the route.
  if (lacks_vhost(context, *request))
    return responder.send(Response::not_found("no vhost '" + request->capture(0) + "'"));
  const auto terms = read_import(context, *request);
  if (!terms) return responder.send(terms.error());
  auto preview = context.broker.definitions->dry_run(terms->vhost, request->body, terms->owner);
  if (!preview) return responder.send(error_response(preview.error()));
  std::string& text = preview->json;
  preview->risks.later.clear();  // Its list of queues has those.
  preview->risks.more_at_risk = 0;
  text.insert(text.size() - 1,
              ",\"departures\":" + json_text(risk_sentences(preview->risks, true)));
  responder.send(Response::text(std::move(text)));
}

}  // namespace

void add_definition_routes(Router& router, Context& context) {
  const Routes add{router, context, "Definitions", Access::administrator};
  const auto add_import = [&](const char* path, const char* summary) {
    return add(kPost, path, import_definitions, summary, "200 204")
        .on(Work::bulk)
        .large()
        .query({"owner"})
        .audit({.kind = "definitions",
                .action = "import",
                .text = "imported definitions",
                .amend = amend_with_removed})
        .says({"the definitions", "import", "Imported"})
        .dry_run(DryRun::checked);
  };
  const Field sections{
      "vhosts users permissions topic_permissions global_parameters parameters policies "
      "operator_policies retry_rules exchanges queues bindings",
      Field::objects};
  add(kGet, "/api/definitions", export_definitions, "Exports definitions as one JSON object")
      .on(Work::exporting)
      .query({"download"})
      .also("/api/definitions/{vhost}");
  add_import("/api/definitions", "Imports definitions; a 200 lists what was left out or ignored")
      .body({sections})
      .also("/api/definitions/{vhost}");
  add_import("/api/definitions/upload", "Imports definitions from an uploaded file")
      .body({{"file", Field::file, kRequired}})
      .also("/api/definitions/{vhost}/upload");
  add(kPost, "/api/definitions-dry-run", dry_run_import,
      "Says what an import would report and change, and changes nothing", "200")
      .on(Work::exporting)
      .large()
      .query({"owner"})
      .body({sections})
      .unaudited()
      .also("/api/definitions-dry-run/{vhost}");
}

}  // namespace tarry::http
