#pragma once

#include <concepts>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "http/server/message.h"
#include "tarrymq/broker/pattern.h"
#include "tarrymq/runtime/result.h"
#include "tarrymq/runtime/whole_number.h"

namespace tarry::http {

/// Returns a parameter of the query, or `fallback` if it is missing or empty. The error is the
/// reason for a 400.
Result<uint64_t, std::string> query_integer(const Request& request, const std::string& name,
                                            uint64_t fallback, uint64_t min, uint64_t max);

/// The `name` parameter of a list: a part of a name or a regular expression, ignoring case. One
/// filter serves one pass over the names, on one thread.
class NameFilter {
 public:
  /// The error is the reason for a 400.
  static Result<NameFilter, std::string> parse(const std::string& text, bool is_regex);

  const std::string& text() const { return text_; }
  bool matches(std::string_view name);
  /// Returns the reason for a 400 if the expression took too long, so that the pass missed names.
  std::optional<std::string> failure() const;

 private:
  std::string text_;
  std::optional<PatternScan> scan_;
};

/// The query of a list: filter, sort, columns, page.
struct ListQuery {
  std::optional<uint64_t> page;  // from 1; none: everything, as a bare array
  uint64_t page_size = 100;      // 1..10000
  std::optional<NameFilter> filter;
  std::string sort;  // dotted path
  bool sort_reverse = false;
  std::vector<std::string> columns;

  /// The error is the reason for a 400.
  static Result<ListQuery, std::string> parse(const Request& request);
  /// Returns the reason for a 400 if the filter gave up.
  std::optional<std::string> filter_failure() const {
    return filter ? filter->failure() : std::nullopt;
  }
};

/// Counts the things that a Listing leaves out because it has applied part of the query itself.
struct Omitted {
  size_t unmatched = 0;  // by the name filter
  size_t before_page = 0, after_page = 0;
};

/// Puts the fields of an object. The writer wants only those that `columns` or `sort` names, so
/// that sorting 10,000 queues by one number costs one number each.
using PutFields = std::function<void(JsonWriter&)>;

/// What is listed: `count` things, each with a name and as an object. For send_list the functions
/// hold what they refer to.
struct Listing {
  size_t count = 0;
  std::function<std::string_view(size_t)> name;
  std::function<void(JsonWriter&, size_t)> render;
  Omitted omitted;
};

/// Makes a Listing that owns `rows`. `name` takes a row, and may be a pointer to a member. `render`
/// takes a writer and a row, and puts its fields. If the rows are few, it may instead take only the
/// row and return an object.
template <class Row, class Name, class Render>
Listing listing_of(std::vector<Row> rows, Name name, Render render) {
  const auto kept = std::make_shared<const std::vector<Row>>(std::move(rows));
  return {kept->size(),
          [kept, name](size_t i) -> std::string_view { return std::invoke(name, (*kept)[i]); },
          [kept, render](JsonWriter& out, size_t i) {
            if constexpr (std::invocable<Render, const Row&>)
              put_fields(out, render((*kept)[i]));
            else
              render(out, (*kept)[i]);
          },
          {}};
}

/// The whole answer: filters by name, sorts, cuts the page, renders what is on it.
/// For example 250 things, page=3: {"items": 50, "item_count": 50, "page_count": 3,
/// "filtered_count": 250, ...}. It is worked on and written in slices of some milliseconds, so that
/// other requests are served in between.
void send_list(std::shared_ptr<const Request> request, Responder responder, Listing listing);
/// One object, with `columns` applied.
Response object_response(const Request& request, const PutFields& render);
/// The same for an object with fields that are long lists, which are written in slices.
void send_object(const Request& request, const Responder& responder, const PutFields& render,
                 std::vector<std::pair<std::string, Listing>> lists);

}  // namespace tarry::http
