#include "http/api/listing.h"

#include <gtest/gtest.h>

#include <cmath>
#include <optional>
#include <random>

#include "held_sink.h"

namespace tarry::http {
namespace {

Request with_query(QueryPairs query) {
  Request request;
  request.query = std::move(query);
  return request;
}

Listing listing_of_objects(const std::vector<Json>& objects) {
  const auto name = [](const Json& one) -> std::string_view {
    return one["name"].get_ref<const std::string&>();
  };
  return listing_of(objects, name, [](const Json& one) { return one; });
}

Response list_response(const Request& request, const std::vector<Json>& objects) {
  std::vector<std::function<void()>> later;
  std::optional<Response> response;
  send_list(std::make_shared<const Request>(request),
            Responder(std::make_shared<http_test::HeldSink>(later, response)),
            listing_of_objects(objects));
  while (!response) std::exchange(later, {}).at(0)();
  return *response;
}

Json answer(const QueryPairs& query, const std::vector<Json>& objects) {
  return Json::parse(list_response(with_query(query), objects).body);
}

std::vector<Json> numbered(size_t n) {
  std::vector<Json> out;
  for (size_t i = 0; i < n; ++i) {
    out.push_back(Json{
        {"name", "Q" + std::to_string(i)}, {"n", i % 7}, {"stats", {{"rate", n - i}, {"x", 1}}}});
  }
  return out;
}

TEST(Listing, WithoutAPageItIsABareArray) {
  EXPECT_EQ(answer({}, numbered(3)).size(), 3u);
  EXPECT_EQ(answer({}, {}), Json::array());
}

TEST(Listing, APageHasTheSevenFields) {
  const Json page = answer({{"page", "3"}, {"page_size", "100"}}, numbered(250));
  EXPECT_EQ(page["items"].size(), 50u);
  EXPECT_EQ(page["item_count"], 50);
  EXPECT_EQ(page["filtered_count"], 250);
  EXPECT_EQ(page["total_count"], 250);
  EXPECT_EQ(page["page"], 3);
  EXPECT_EQ(page["page_count"], 3);
  EXPECT_EQ(page["page_size"], 100);
  EXPECT_EQ(page["items"][0]["name"], "Q200");
}

TEST(Listing, FirstPageOfNothingIsAPage) {
  const Json page = answer({{"page", "1"}}, {});
  EXPECT_EQ(page["items"], Json::array());
  EXPECT_EQ(page["page_count"], 1);
}

TEST(Listing, PagesOutOfRangeAre400) {
  for (const char* page : {"4", "0", "-1", "x", "1x", "99999999999999999999"}) {
    EXPECT_EQ(list_response(with_query({{"page", page}}), numbered(250)).status, 400) << page;
  }
  EXPECT_EQ(list_response(with_query({{"page", "1"}, {"page_size", "10001"}}), numbered(3)).status,
            400);
}

TEST(Listing, NameFiltersByPartWhateverTheCase) {
  const Json page = answer({{"page", "1"}, {"name", "q1"}}, numbered(20));
  EXPECT_EQ(page["filtered_count"], 11);  // 1, 10 to 19
  EXPECT_EQ(page["total_count"], 20);
}

TEST(Listing, NameAsARegularExpression) {
  EXPECT_EQ(answer({{"name", "^q1$"}, {"use_regex", "true"}}, numbered(20)).size(), 1u);
  EXPECT_EQ(list_response(with_query({{"name", "("}, {"use_regex", "true"}}), numbered(2)).status,
            400);
}

TEST(Listing, SortsByADottedPathAndKeepsOrderOfEquals) {
  const Json by_rate = answer({{"sort", "stats.rate"}}, numbered(5));
  EXPECT_EQ(by_rate[0]["name"], "Q4");
  const Json reversed = answer({{"sort", "n"}, {"sort_reverse", "true"}}, numbered(14));
  EXPECT_EQ(reversed[0]["name"], "Q6");
  EXPECT_EQ(reversed[1]["name"], "Q13");
}

TEST(Listing, ThingsWithoutTheSortKeyComeFirst) {
  const Json out = answer({{"sort", "a"}}, {Json{{"name", "x"}, {"a", 1}}, Json{{"name", "y"}}});
  EXPECT_EQ(out[0]["name"], "y");
}

TEST(Listing, ColumnsCutAtAnyDepth) {
  const Json out = answer({{"columns", "name,stats.rate,nothing.here"}}, numbered(1));
  EXPECT_EQ(out[0], (Json{{"name", "Q0"}, {"stats", {{"rate", 1}}}}));
}

TEST(Listing, WhatIsLongLeavesTheThreadToOthersInBetween) {
  std::vector<std::function<void()>> later;
  std::optional<Response> answer;
  auto objects = std::make_shared<std::vector<Json>>(numbered(1'000));
  size_t made = 0;
  Listing listing;
  listing.count = objects->size();
  listing.name = [objects](size_t i) -> std::string_view {
    return (*objects)[i]["name"].get_ref<const std::string&>();
  };
  listing.render = [objects, &made](JsonWriter& out, size_t i) {
    ++made;
    put_fields(out, (*objects)[i]);
  };
  send_list(std::make_shared<const Request>(),
            Responder(std::make_shared<http_test::HeldSink>(later, answer)), listing);
  size_t slices = 1;
  while (!answer) {
    ASSERT_EQ(later.size(), 1u) << "one slice at a time";
    const size_t before = made;
    auto next = std::move(later.back());
    later.clear();
    next();
    EXPECT_LE(made - before, 100u) << "a slice is short";
    ++slices;
  }
  EXPECT_GE(slices, 10u);
  EXPECT_EQ(Json::parse(answer->body), Json(*objects));
}

/// nlohmann's serializer is the reference.
TEST(JsonWriter, WritesRandomValuesAsTheLibraryDoes) {
  std::mt19937_64 random(1);
  const auto text = [&] {
    static const std::vector<std::string> kPieces{"a",        "plain text", "\"",
                                                  "\\",       "\n",         "\x01",
                                                  "\x7f",     "é",          "€",
                                                  "😀",       "\xe2\x82",   "\xf0\x9f\x98",
                                                  "\xff",     "\x80",       "\xed\xa0\x80",
                                                  "\xc0\xaf", "\xf4\x90",   std::string(1, '\0')};
    std::string out;
    for (size_t n = random() % 8; n > 0; --n)
      out += kPieces[random() % (random() % 2 ? 2 : kPieces.size())];
    return out;
  };
  const std::function<Json(int)> value = [&](int depth) -> Json {
    const uint64_t kind = random() % (depth < 4 ? 8 : 6);
    if (kind == 0) return nullptr;
    if (kind == 1) return random() % 2 == 0;
    if (kind == 2) return random() >> random() % 64;
    if (kind == 3) return static_cast<int64_t>(random()) >> random() % 64;
    if (kind == 4) return static_cast<double>(random() % 2000) / 8 - 100;
    if (kind == 5) return text();
    Json out = kind == 6 ? Json::array() : Json::object();
    for (size_t n = random() % 4; n > 0; --n)
      (kind == 6 ? out.emplace_back() : out[text()]) = value(depth + 1);
    return out;
  };
  for (int n = 0; n < 20'000; ++n) {
    const Json given = value(0);
    ASSERT_EQ(json_text(given), given.dump(-1, ' ', false, Json::error_handler_t::replace));
    std::string indented = "before";
    JsonWriter(indented, size_t{0}).value(given);
    ASSERT_EQ(indented, "before" + given.dump(2, ' ', false, Json::error_handler_t::replace));
  }
}

TEST(JsonWriter, FractionsKeepTheirValue) {
  for (const double number : {0.1, -0.0, 1e15, 1e300, 5e-324, 1.0 / 3}) {
    const Json again = Json::parse(json_text(number));
    EXPECT_TRUE(again.is_number_float());
    EXPECT_EQ(again, number);
  }
  EXPECT_EQ(json_text(std::nan("")), "null");
}

TEST(JsonWriter, MakesOnlyTheChosenFields) {
  const auto written = [](const std::vector<std::string>& paths) {
    const Fields fields(paths);
    std::string text;
    JsonWriter(text, &fields)
        .value(Json::parse(R"({"a":1,"b":{"c":[{"x":1}],"d":{"e":2,"f":3}}})"));
    return text;
  };
  EXPECT_EQ(written({"a.x", "b.c.x"}), R"({"b":{}})");
  EXPECT_EQ(written({"b.d.e", "a"}), R"({"a":1,"b":{"d":{"e":2}}})");
  EXPECT_EQ(written({"b.d.e", "b.d"}), R"({"b":{"d":{"e":2,"f":3}}})");
  EXPECT_EQ(written({"b.d", "b.d.e", "b.c"}), R"({"b":{"c":[{"x":1}],"d":{"e":2,"f":3}}})");
  EXPECT_EQ(written({std::string(100'000, '.')}), "{}");
  const Response response = object_response(with_query({{"columns", "a"}}), [](JsonWriter& out) {
    out.lazy("b", [] { return ADD_FAILURE(), 1; });
    out.object("c", [] { ADD_FAILURE(); });
  });
  EXPECT_EQ(response.body, "{}");
}

}  // namespace
}  // namespace tarry::http
