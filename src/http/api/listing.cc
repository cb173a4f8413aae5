#include "http/api/listing.h"

#include <absl/strings/ascii.h>

#include <algorithm>

#include "tarrymq/runtime/text.h"

namespace tarry::http {
namespace {

constexpr uint64_t kPageSizeMax = 10'000;

const Json* at_path(const Json& object, std::string_view path) {
  const Json* here = &object;
  for (const std::string_view key : split(path, ".")) {
    const auto found = here->find(key);  // Only an object finds anything.
    if (found == here->end()) return nullptr;
    here = &*found;
  }
  return here;
}

void write_object(std::string& text, const Fields& fields, const PutFields& render) {
  JsonWriter out(text, &fields);
  out.object([&] { render(out); });
}

void write_row(std::string& text, const Fields& fields, const Listing& listing, size_t row) {
  JsonWriter out(text, &fields);
  out.object([&] { listing.render(out, row); });
}

// A row of a list of queues takes some 5 us, and one that is made of a tree up to 50.
constexpr size_t kRowsPerSlice = 64;
constexpr size_t kKeysPerSlice = 1024;

/// Works on a list, slice by slice, to its answer.
class ListWriter {
 public:
  ListWriter(const Request& request, const Listing& listing)
      : request_(request), listing_(listing) {}
  /// Does a slice of the filtering and sorting. It returns true once write() can begin, or there is
  /// a refusal.
  bool prepare();
  /// The refusal, or the answer up to its first row.
  Response take() { return std::move(response_); }
  /// A BodyWriter.
  bool write(std::string& text);

 private:
  bool refuse(Response response) {
    response_ = std::move(response);
    return true;
  }
  bool start();
  void make_keys();
  void sort();
  bool cut();
  void finish(std::string& text) const;
  size_t off_page() const { return listing_.omitted.before_page + listing_.omitted.after_page; }

  const Request& request_;
  const Listing& listing_;
  bool started_ = false, sorted_ = false;
  ListQuery query_;
  Fields fields_;
  std::vector<size_t> rows_;
  std::vector<std::pair<Json, size_t>> keyed_;
  size_t at_ = 0, begin_ = 0, end_ = 0;
  uint64_t pages_ = 1;
  Response response_;
};

bool ListWriter::prepare() {
  if (!std::exchange(started_, true) && start()) return true;
  if (sorted_) return cut();
  make_keys();
  return false;
}

bool ListWriter::start() {
  auto query = ListQuery::parse(request_);
  if (!query) return refuse(Response::bad_request(query.error()));
  query_ = std::move(*query);
  rows_.reserve(listing_.count);
  for (size_t i = 0; i < listing_.count; ++i) {
    if (!query_.filter || query_.filter->matches(listing_.name(i))) rows_.push_back(i);
  }
  if (const auto failure = query_.filter_failure()) return refuse(Response::bad_request(*failure));
  fields_ = Fields(query_.columns);
  sorted_ = query_.sort.empty();
  return false;
}

void ListWriter::make_keys() {
  const Fields only(std::span(&query_.sort, 1));
  std::string text;
  keyed_.reserve(rows_.size());
  const size_t until = std::min(rows_.size(), keyed_.size() + kKeysPerSlice);
  for (size_t i = keyed_.size(); i < until; ++i) {
    text.clear();
    write_row(text, only, listing_, rows_[i]);
    const Json object = Json::parse(text);
    const Json* key = at_path(object, query_.sort);
    keyed_.emplace_back(key ? *key : Json(), rows_[i]);
  }
  if (keyed_.size() == rows_.size()) sort();
}

void ListWriter::sort() {
  // What is not there sorts first, then by kind, then by value.
  std::stable_sort(keyed_.begin(), keyed_.end(), [&](const auto& a, const auto& b) {
    return query_.sort_reverse ? b.first < a.first : a.first < b.first;
  });
  for (size_t i = 0; i < rows_.size(); ++i) rows_[i] = keyed_[i].second;
  keyed_ = {};
  sorted_ = true;
}

bool ListWriter::cut() {
  end_ = rows_.size();
  pages_ =
      std::max<uint64_t>(1, (rows_.size() + off_page() + query_.page_size - 1) / query_.page_size);
  if (query_.page) {
    if (*query_.page > pages_) {
      return refuse(Response::error(400, "page_out_of_range",
                                    "page out of range: page " + std::to_string(*query_.page) +
                                        " of " + std::to_string(pages_)));
    }
    begin_ =
        static_cast<size_t>((*query_.page - 1) * query_.page_size) - listing_.omitted.before_page;
    end_ = std::min<size_t>(rows_.size(), begin_ + static_cast<size_t>(query_.page_size));
  }
  at_ = begin_;
  response_.body = query_.page ? "{\"items\":[" : "[";
  return true;
}

bool ListWriter::write(std::string& text) {
  const size_t until = std::min(end_, at_ + kRowsPerSlice), full = text.size() + kPieceBytes / 4;
  for (; at_ < until && text.size() < full; ++at_) {
    if (at_ > begin_) text += ',';
    write_row(text, fields_, listing_, rows_[at_]);
  }
  if (at_ == end_) finish(text);
  return at_ < end_;
}

void ListWriter::finish(std::string& text) const {
  text += ']';
  if (!query_.page) return;
  const size_t total = listing_.count + listing_.omitted.unmatched + off_page();
  const Json about{{"item_count", end_ - begin_}, {"filtered_count", rows_.size() + off_page()},
                   {"total_count", total},        {"page", *query_.page},
                   {"page_count", pages_},        {"page_size", query_.page_size}};
  text += ',';
  text += json_text(about).substr(1);
}

/// A writer with what it works on.
struct ListTask : std::enable_shared_from_this<ListTask> {
  ListTask(std::shared_ptr<const Request> r, Listing l)
      : request(std::move(r)), listing(std::move(l)) {}
  void go_on(const Responder& responder) {
    const auto self = shared_from_this();
    if (!writer.prepare()) return responder.go_on_later([=] { self->go_on(responder); });
    Response start = writer.take();
    if (start.status != 200) return responder.send(std::move(start));
    send_in_pieces(responder, std::move(start),
                   [self](std::string& text) { return self->writer.write(text); });
  }

  const std::shared_ptr<const Request> request;
  const Listing listing;
  ListWriter writer{*request, listing};
};

}  // namespace

Result<uint64_t, std::string> query_integer(const Request& request, const std::string& name,
                                            uint64_t fallback, uint64_t min, uint64_t max) {
  const std::string* text = request.query_value(name);
  if (text == nullptr || text->empty()) return fallback;
  const auto value = whole_number<uint64_t>(*text);
  if (value && *value >= min && *value <= max) return *value;
  return "invalid " + name + " '" + *text + "': must be an integer from " + std::to_string(min) +
         " to " + std::to_string(max);
}

Result<NameFilter, std::string> NameFilter::parse(const std::string& text, bool is_regex) {
  NameFilter filter;
  filter.text_ = text;
  if (!is_regex) return filter;
  auto pattern = Pattern::compile(text, Pattern::Source::request, Pattern::Case::ignored);
  if (!pattern) return pattern.error();
  filter.scan_.emplace(std::move(*pattern));
  return filter;
}

bool NameFilter::matches(std::string_view name) {
  if (scan_) return scan_->matches(name);
  return std::search(name.begin(), name.end(), text_.begin(), text_.end(), [](char a, char b) {
           return absl::ascii_tolower(a) == absl::ascii_tolower(b);
         }) != name.end();
}

std::optional<std::string> NameFilter::failure() const {
  if (!scan_ || !scan_->gave_up()) return std::nullopt;
  return PatternScan::too_slow(text_);
}

Result<ListQuery, std::string> ListQuery::parse(const Request& request) {
  ListQuery query;
  const auto page = query_integer(request, "page", 0, 1, UINT32_MAX);
  if (!page) return page.error();
  if (*page > 0) query.page = *page;
  const auto size = query_integer(request, "page_size", query.page_size, 1, kPageSizeMax);
  if (!size) return size.error();
  query.page_size = *size;
  if (const std::string name = request.query_text("name"); !name.empty()) {
    auto filter = NameFilter::parse(name, request.query_flag("use_regex"));
    if (!filter) return filter.error();
    query.filter = std::move(*filter);
  }
  query.sort = request.query_text("sort");
  const std::string columns = request.query_text("columns");
  for (const std::string_view column : items_of(columns, ",")) query.columns.emplace_back(column);
  query.sort_reverse = request.query_flag("sort_reverse");
  return query;
}

void send_list(std::shared_ptr<const Request> request, Responder responder, Listing listing) {
  const auto task = std::make_shared<ListTask>(std::move(request), std::move(listing));
  task->go_on(responder);
}

Response object_response(const Request& request, const PutFields& render) {
  auto query = ListQuery::parse(request);
  if (!query) return Response::bad_request(query.error());
  Response response;
  write_object(response.body, Fields(query->columns), render);
  return response;
}

void send_object(const Request& request, const Responder& responder, const PutFields& render,
                 std::vector<std::pair<std::string, Listing>> lists) {
  Response start = object_response(request, render);
  if (start.status != 200) return responder.send(std::move(start));
  const std::string columns = request.query_text("columns");
  std::erase_if(lists, [&columns](const auto& list) {
    return columns.find_first_not_of(',') != std::string::npos &&
           ("," + columns + ",").find("," + list.first + ",") == std::string::npos;
  });
  if (lists.empty()) return responder.send(std::move(start));
  start.body.pop_back();  // the closing brace
  if (start.body.size() > 1) start.body += ',';
  const auto write = [lists = std::move(lists), done = size_t{0},
                      row = size_t{0}](std::string& text) mutable {
    const auto& [name, listing] = lists[done];
    if (row == 0) text += '"' + name + "\":[";
    for (const size_t until = std::min(listing.count, row + kRowsPerSlice); row < until; ++row) {
      if (row > 0) text += ',';
      write_row(text, {}, listing, row);
    }
    if (row < listing.count) return true;
    row = 0;
    text += ++done < lists.size() ? "]," : "]}";
    return done < lists.size();
  };
  send_in_pieces(responder, std::move(start), write);
}

}  // namespace tarry::http
