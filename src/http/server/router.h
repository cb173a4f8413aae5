#pragma once

#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "http/server/message.h"

namespace tarry {
struct AuditEvent;
}

namespace tarry::http {

/// Who may call a route. These are RabbitMQ's rules, and an administrator passes all of them.
enum class Access : uint8_t {
  anyone,       // needs no login
  any_tag,      // any tag; the handler decides what the caller sees of the path's vhost
  management,   // any tag, and permissions in the path's vhost
  monitoring,   // the tag monitoring
  policymaker,  // the tag policymaker, and permissions in the path's vhost
  monitoring_or_policymaker,  // either tag; the handler decides as for any_tag
  administrator,
};

using Handler = std::function<void(std::shared_ptr<Request>, Responder)>;

/// Says which threads serve a route, and which Places its requests wait for.
enum class Work : uint8_t {
  quick,       // The server's thread serves requests whose cost does not grow with the broker.
  survey,      // The workers serve those that visit many objects. A short answer needs no place.
  listing,     // They also serve those with a long answer. These must not wait for a write.
  monitoring,  // The same for metrics and the log, which do not wait for lists.
  taking,      // The same for a get, which waits for the disk unless it only looks.
  searching,   // The same for a search of messages, which may take long.
  exporting,   // One worker serves the requests that need much memory, one after the other.
  bulk,        // The same without a place, because request bodies have a limit of their own.
};

/// A key of a body, or a parameter of a query. Several names with spaces between them stand for a
/// field each. The texts and the parts are static.
struct Field {
  /// node/openapi.cc says what each type takes.
  enum Type {
    text,
    texts,
    words,
    flag,
    integer,
    duration,
    instant,
    rate,
    point,
    object,
    objects,
    file,
    any
  };
  constexpr Field(const char* key, Type of = text, bool needed = false, const char* about = "")
      : name(key), type(of), required(needed), help(about) {}
  /// An object or a list of objects with known fields. Without a name, it stands for these fields.
  constexpr Field(const char* key, Type of, bool needed, std::span<const Field> fields)
      : name(key),
        type(of),
        required(needed),
        first_part(fields.data()),
        part_count(fields.size()) {}
  std::span<const Field> parts() const { return {first_part, part_count}; }

  std::string_view name;
  Type type;
  bool required;
  const char* help = "";
  const Field* first_part = nullptr;
  size_t part_count = 0;
};
inline constexpr bool kRequired = true, kOptional = false;
/// Returns the fields with one name each.
std::vector<Field> single_fields(std::span<const Field> fields);

inline constexpr Method kGet = Method::get, kPut = Method::put, kPost = Method::post,
                        kDelete = Method::del;

/// Says how the requests of a route are recorded. By default, the entry is made from the path and
/// the body.
struct Audit {
  const char* kind = "";         // null: the broker records it, or it is not worth an entry
  const char* action = nullptr;  // null: create, change or delete
  /// The words of the entry, in which # is the count and '{}' the last capture. If they begin with
  /// "the", a verb is put in front.
  std::string_view text = "";
  /// The GET that shows the value, with the same captures. Without one, the body is the new value.
  std::string_view shown_by = "";
  const char* part = "";  // a JSON pointer into its answer
  /// The fields that count, or those that do not if the first character is a minus.
  std::string_view fields = "";
  /// Corrects the entry, and the intent before it. `is_shown` says that the new value is the GET's.
  void (*amend)(AuditEvent& event, const Request&, const Json& body, bool is_shown) = nullptr;
  /// What is stored before the handler runs. Usually only queues, rules and policies have the body
  /// there, because nothing has checked it yet, and it could have a secret under any name.
  enum class Intent : uint8_t { usual, with_body, none } intent = Intent::usual;
};

/// Names what a route changes, for its dry run and its result.
struct Words {
  /// Such as "the queue {name}", with the names of the path. The vhost follows by itself.
  std::string_view what = "";
  /// Such as "pause" and "Paused". Without them, the verb is create, change or delete.
  const char *verb = nullptr, *past = nullptr;
};

/// Says who makes the dry run of a route that has Words.
enum class DryRun : uint8_t {
  described,  // The handler does not run. The Words and the stored value say all.
  checked,    // The handler fills in the Report, and does so again before a confirmed change.
  bounded,    // The handler fills in the Report, and keeps a change within Request::confirmed.
};

/// All that the router, the OpenAPI document and the auditor know of a route.
struct Route {
  Method method;
  Access access;
  Handler handler;
  const char* chapter;  // "" keeps the route out of the OpenAPI document
  std::string summary;
  const char* statuses;                   // with spaces, and without those that any request may get
  std::string text{};                     // "/api/queues/{vhost}/{name}"
  std::vector<std::string> pattern{};     // "{}" matches any one segment
  std::optional<size_t> vhost_capture{};  // which capture is {vhost}
  std::string query_capture{};            // the query parameter that gives the last capture, or ""
  Work work = Work::quick;
  std::vector<Field> query{}, body{};
  bool is_strict = false, is_large = false;
  const char* media_types = "";
  Audit audit{};
  Words words{};
  DryRun dry_run = DryRun::described;
  bool is_undone_by_put = false;
};

class Router;

/// Fills in the route that was added last. It is valid until the router gets another one.
class Row {
 public:
  Row(Router& router, Route& route) : router_(router), route_(route) {}
  Row needs(Access access) { return set(&Route::access, access); }
  Row on(Work work) { return set(&Route::work, work); }
  Row query(std::initializer_list<Field> fields) { return query(std::span(fields)); }
  Row query(std::span<const Field> fields);
  Row body(std::initializer_list<Field> fields) { return body(std::span(fields)); }
  Row body(std::span<const Field> fields);
  /// A BodyReader refuses other keys than those of the body, such as a misspelt filter.
  Row strict_body(std::initializer_list<Field> fields) { return strict_body(std::span(fields)); }
  Row strict_body(std::span<const Field> all) { return body(all).set(&Route::is_strict, true); }
  /// The body may have body_bytes_max. Few have reason to, and to read one as JSON takes many times
  /// its size.
  Row large() { return set(&Route::is_large, true); }
  /// Every success but 204 has a body of one of these types. Otherwise, all but 201 have JSON.
  Row produces(const char* media_types) { return set(&Route::media_types, media_types); }
  Row audit(const Audit& words) { return set(&Route::audit, words); }
  Row unaudited() { return audit({nullptr}); }
  /// Names the stored value of a route that is not audited.
  Row shown_by(std::string_view get, std::string_view fields) {
    return audit({nullptr, nullptr, "", get, "", fields});
  }
  /// Gives the route a dry run and a confirmation (api/changes.h).
  Row says(const Words& words) { return set(&Route::words, words); }
  Row dry_run(DryRun kind) { return set(&Route::dry_run, kind); }
  /// The PUT of the stored value brings back all that this DELETE takes.
  Row undone_by_put() { return set(&Route::is_undone_by_put, true); }
  /// Adds a copy of the route with another path. Further calls change only the copy.
  Row also(std::string_view pattern);

 private:
  template <class Value>
  Row set(Value Route::*member, const Value& value) {
    route_.*member = value;
    return *this;
  }

  Router& router_;
  Route& route_;
};

/// A table of routes; the first that fits wins, literal segments before "{}" by the order of add().
class Router {
 public:
  /// `pattern` such as "/api/queues/{vhost}/{name}"; captures come in order, whatever the braces
  /// say. With an end such as "?key", the query must be that parameter alone, and it is the last
  /// capture. Use that for names that an application's data decides, because clients remove "." and
  /// ".." from a path. The usual status is 200 for a GET, and 204 otherwise.
  Row add(Method method, std::string_view pattern, Access access, Handler handler,
          const char* chapter = "", const char* summary = "", const char* statuses = nullptr);

  struct Match {
    const Route* route = nullptr;  // null: no such path, or no such method there
    std::vector<std::string> captures;
    std::string allow;  // methods that the path has, for a 405; empty: unknown path
  };
  const std::vector<Route>& routes() const { return routes_; }
  Match match(Method method, const std::vector<std::string>& segments) const;

 private:
  friend class Row;
  Row place(Route route, std::string_view pattern);

  std::vector<Route> routes_;
  /// The positions of the routes, by the second segment of their pattern, or by "{}" without one.
  std::map<std::string, std::vector<size_t>, std::less<>> by_subject_;
};

std::string_view method_name(Method method);

}  // namespace tarry::http
