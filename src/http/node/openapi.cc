// The OpenAPI document, which is made from the rows of the routes.
#include <array>
#include <map>

#include "http/api/common.h"
#include "tarrymq/broker/management/node.h"
#include "tarrymq/runtime/text.h"

namespace tarry::http {
namespace {

/// In the order of Field::Type.
constexpr auto kTypeSchemas = std::to_array<const char*>({
    R"({"type": "string"})",
    R"({"type": "array", "items": {"type": "string"}})",
    R"({"anyOf": [{"type": "string"}, {"type": "array", "items": {"type": "string"}}]})",
    R"({"type": "boolean"})",
    R"({"type": "integer", "format": "int64"})",
    R"({"anyOf": [{"type": "integer", "format": "int64"}, {"type": "string"}],
        "description": "Milliseconds, or a duration such as 30s or 7d"})",
    R"({"anyOf": [{"type": "integer", "format": "int64"}, {"type": "string"}],
        "description": "Milliseconds since 1970, or a time such as 2026-11-30T12:00:00Z"})",
    R"({"anyOf": [{"type": "number"}, {"type": "string"}],
        "description": "Messages a second, or a rate such as 100/m"})",
    R"({"anyOf": [{"type": "integer", "format": "int64"}, {"type": "string"}],
        "description": "An offset, first, last, next, an age such as 2h, or a time with a zone"})",
    R"({"type": "object", "additionalProperties": true})",
    R"({"type": "array", "items": {"type": "object", "additionalProperties": true}})",
    R"({"type": "string", "format": "binary"})",
    "{}",
});
static_assert(kTypeSchemas.size() == Field::any + 1);

Json object_schema(std::span<const Field> fields);

Json field_schema(const Field& field) {
  Json schema = Json::parse(kTypeSchemas.at(field.type));
  if (!field.parts().empty())
    (field.type == Field::objects ? schema["items"] : schema) = object_schema(field.parts());
  if (*field.help != 0) schema["description"] = field.help;
  return schema;
}

Json object_schema(std::span<const Field> fields) {
  Json schema;
  schema["type"] = "object";
  for (const Field& field : single_fields(fields)) {
    schema["properties"][field.name] = field_schema(field);
    if (field.required) schema["required"].push_back(field.name);
  }
  return schema;
}

void add_parameter(Json& operation, const Field& field, const char* place) {
  // A query has only text, so it needs no choice of types. A list repeats its parameter.
  Json schema = field_schema(field);
  if (schema.erase("anyOf") > 0)
    schema.update(field_schema({"", field.type == Field::words ? Field::texts : Field::text}));
  operation["parameters"].push_back(
      {{"name", field.name}, {"in", place}, {"required", field.required}, {"schema", schema}});
}

Json response_of(const Route& route, std::string_view status) {
  static const std::map<std::string_view, const char*> kTexts = {
      {"200", "Success"},
      {"201", "Created"},
      {"202", "Started"},
      {"204", "Success, with no content"},
      {"409", "Already running, or not possible in the current state"},
      {"412", "Protected from deletion"},
      {"422", "Already in that state"},
      {"503", "The check failed, an alarm is on, or the cluster is unavailable"}};
  Json out{{"description", kTexts.at(status)}};
  const char* usual = status == "201" ? "" : "application/json";
  for (const std::string_view type :
       items_of(*route.media_types != 0 ? route.media_types : usual, " ")) {
    if (status == "204") break;
    out["content"][type]["schema"] =
        field_schema({"", type == "application/json" ? Field::any : Field::text});
  }
  return out;
}

/// Returns a name such as put_queues_vhost_name. Without one, generators number their methods.
std::string operation_id(const Route& route) {
  std::string id = in_lower_case(method_name(route.method));
  for (const char c :
       std::string_view(route.text).substr(route.text.starts_with("/api/") ? 4 : 0)) {
    if (c != '{' && c != '}') id += std::isalnum(c) ? c : '_';
  }
  return id;
}

Json operation_json(const Route& route) {
  Json out{
      {"tags", {route.chapter}}, {"summary", route.summary}, {"operationId", operation_id(route)}};
  const std::string& path = route.text;
  for (size_t open = 0; (open = path.find('{', open + 1)) != std::string::npos;) {
    const std::string name = path.substr(open + 1, path.find('}', open) - open - 1);
    add_parameter(out, {name.c_str(), Field::text, kRequired}, "path");
  }
  for (const Field& field : route.query) add_parameter(out, field, "query");
  if (!route.query_capture.empty())
    add_parameter(out, {route.query_capture.c_str(), Field::text, kRequired}, "query");
  if (!route.body.empty() && route.method != Method::del) {
    const bool is_form = route.body.front().type == Field::file;
    Json schema = object_schema(route.body);
    if (route.is_strict) schema["additionalProperties"] = false;
    out["requestBody"]["required"] = schema.contains("required");
    out["requestBody"]["content"][is_form ? "multipart/form-data" : "application/json"]["schema"] =
        std::move(schema);
  }
  for (const std::string_view status : items_of(route.statuses, " "))
    out["responses"][status] = response_of(route, status);
  out["responses"]["default"]["$ref"] = "#/components/responses/Error";
  if (!route.words.what.empty()) out["x-tarry-dry-run"] = "/api/dry-run" + path.substr(4);
  if (route.access == Access::anyone) out["security"] = Json::array();
  if (is_cluster_route(route))
    out["security"] = Json::parse(R"([{"basic": []}, {"token": []}, {"cluster_secret": []}])");
  return out;
}

constexpr const char* kDocumentFrame = R"({
  "openapi": "3.1.0",
  "info": {"title": "TarryMQ HTTP API"},
  "security": [{"basic": []}, {"token": []}],
  "components": {
    "securitySchemes": {"basic": {"type": "http", "scheme": "basic"},
                        "token": {"type": "http", "scheme": "bearer", "bearerFormat": "JWT"},
                        "cluster_secret": {"type": "http", "scheme": "bearer"}},
    "schemas": {"Problem": {"type": "object", "properties": {
      "error": {"type": "string"}, "reason": {"type": "string"}}}},
    "responses": {"Error": {"description": "An error and its reason", "content": {
      "application/json": {"schema": {"$ref": "#/components/schemas/Problem"}}}}}}})";

std::string openapi_document(Context& context, const Router& router) {
  Json document = Json::parse(kDocumentFrame);
  document["info"]["version"] = context.broker.node->status().version;
  document["info"]["description"] =
      "An API compatible with RabbitMQ's management API, with additional endpoints for retries and "
      "clusters. Names in a path are percent-encoded, so the vhost / is written %2F.";
  for (const Route& route : router.routes()) {
    if (*route.chapter != 0)
      document["paths"][route.text][in_lower_case(method_name(route.method))] =
          operation_json(route);
  }
  return json_text(document);
}

}  // namespace

void add_openapi_routes(Router& router, Context& context) {
  const Routes add{router, context, "Broker", Access::anyone};
  // Anybody may ask for it, and it takes milliseconds to make. Only the server's thread gets here.
  const auto get = [&router, text = std::make_shared<std::string>()](Context& api, const Request&) {
    if (text->empty()) *text = openapi_document(api, router);
    return Response::text(*text);
  };
  add(kGet, "/api/openapi.json", get, "Returns this document");
}

}  // namespace tarry::http
