// These tests compare the CPU time of the same work on a small and on a large exchange. Work that
// grew with the size would take hundreds of times as long on the large one.
#include <gtest/gtest.h>

#include <algorithm>
#include <ctime>
#include <functional>
#include <map>

#include "tarrymq/routing/route_walk.h"
#include "unit/routing/routing_support.h"

namespace tarry::test {
namespace {

constexpr int kFewBindings = 20, kManyBindings = 20'000;
constexpr double kSlowdownMax = 20;

/// Returns the least CPU time of three runs, because a busy machine only ever adds to it.
double least_cpu_time(const std::function<void()>& work) {
  std::clock_t least = 0;
  for (int run = 0; run < 3; ++run) {
    const std::clock_t start = std::clock();
    work();
    const std::clock_t took = std::clock() - start;
    if (run == 0 || took < least) least = took;
  }
  return static_cast<double>(least + 1);
}

/// Makes the binding with a given number, from 1.
using BindingShape = std::function<Binding(int)>;

std::unique_ptr<Exchange> filled_exchange(const char* type, const BindingShape& shape, int count) {
  auto exchange = make_exchange(type);
  for (int i = 1; i <= count; ++i) {
    const Binding binding = shape(i);
    EXPECT_TRUE(*exchange->bind(binding.destination, binding.key, binding.arguments));
  }
  return exchange;
}

double time_of_changes(const char* type, const BindingShape& shape, int count) {
  const auto x = filled_exchange(type, shape, count);
  return least_cpu_time([&] {
    for (int i = 0; i < 100; ++i) {
      const auto [to, key, arguments] = shape(1 + i * 7919 % count);
      EXPECT_FALSE(*x->bind(to, key, arguments));
      EXPECT_TRUE(x->has_binding(to, key, arguments) && x->has_bindings_to(to, key));
      EXPECT_TRUE(x->unbind(to, key, arguments));
      EXPECT_TRUE(*x->bind(to, key, arguments));
      BindingCursor cursor;
      EXPECT_EQ(x->bindings_to(to, cursor, 1).size(), 1U);
      const Binding taken = (i % 2 ? x->unbind_all(to, 1) : x->unbind_any(1)).at(0);
      EXPECT_TRUE(*x->bind(taken.destination, taken.key, taken.arguments));
    }
  });
}

TEST(RoutingScale, AChangeCostsAboutTheSameAmongManyBindings) {
  for (const char* type : {"direct", "fanout", "topic", "headers", "x-consistent-hash",
                           "x-modulus-hash", "x-random"}) {
    const std::map<std::string, BindingShape> shapes = {
        {"keys",
         [](int i) {
           return Binding{queue(1), std::to_string(i), {}};
         }},
        {"destinations",
         [](int i) {
           return Binding{queue(i), "1000000000", {}};
         }},
        {"arguments", [](int i) {
           return Binding{queue(1), "1", {{{"n", FieldValue::int32(i)}}}};
         }}};
    for (const auto& [name, shape] : shapes) {
      EXPECT_LT(time_of_changes(type, shape, kManyBindings),
                kSlowdownMax * time_of_changes(type, shape, kFewBindings))
          << type << " with many " << name;
    }
  }
}

/// Each message has the key and the headers of one binding, and must reach one queue.
double time_of_matches(const char* type, const BindingShape& shape, int count) {
  const auto exchange = filled_exchange(type, shape, count);
  return least_cpu_time([&] {
    for (int i = 0; i < 300; ++i) {
      const Binding binding = shape(1 + i * 7919 % count);
      const std::string wire = binding.arguments.encode();
      EXPECT_EQ(matched(*exchange, binding.key, as_bytes(wire)).size(), 1U);
    }
  });
}

TEST(RoutingScale, AMatchCostsAboutTheSameAmongManyBindings) {
  const BindingShape shape = [](int i) { return Binding{queue(i), "k." + std::to_string(i), {}}; };
  for (const char* type : {"direct", "topic", "x-modulus-hash", "x-random"}) {
    EXPECT_LT(time_of_matches(type, shape, kManyBindings),
              kSlowdownMax * time_of_matches(type, shape, kFewBindings))
        << type;
  }
}

TEST(RoutingScale, AHeadersMatchLooksAtFewBindings) {
  const auto number = FieldValue::int32;
  const FieldValue same = FieldValue::text("same");
  const std::map<std::string, std::function<FieldTable(int)>> tables = {
      {"shared pairs",
       [&](int i) {
         return FieldTable{{{"a", same}, {"n", number(i)}, {"z", same}}};
       }},
      {"any",
       [&](int i) {
         return FieldTable{
             {{"x-match", FieldValue::text("any-with-x")}, {"x-n", number(i)}, {"n", number(i)}}};
       }},
      {"void values",
       [&](int i) {
         return FieldTable{{{"a", same}, {std::to_string(i), {}}}};
       }},
      {"few values for each name", [&](int i) {
         FieldTable table;
         for (const char* name : {"a", "b", "c", "d", "e"}) {
           table.set(name, number(i % 8));
           i /= 8;
         }
         return table;
       }}};
  for (const auto& named : tables) {
    const BindingShape shape = [&](int i) { return Binding{queue(i), "", named.second(i)}; };
    EXPECT_LT(time_of_matches("headers", shape, kManyBindings),
              kSlowdownMax * time_of_matches("headers", shape, kFewBindings))
        << named.first;
  }
}

class OneExchangeLookup : public RouteLookup {
 public:
  explicit OneExchangeLookup(const Exchange& exchange) : exchange_(exchange) {}
  const Exchange* find_exchange(std::string_view name) override {
    return name == exchange_.name() ? &exchange_ : nullptr;
  }
  QueueId find_queue(std::string_view) override { return {}; }

 private:
  const Exchange& exchange_;
};

TEST(RoutingScale, ManyCcKeysDoNotRepeatAFanOut) {
  std::vector<std::string> texts;
  for (int i = 0; i < 1000; ++i) texts.push_back(i % 2 ? "#" : std::to_string(i));
  const std::vector<std::string_view> keys(texts.begin(), texts.end());
  for (const char* type : {"direct", "fanout", "topic", "headers"}) {
    const auto exchange = filled_exchange(
        type,
        [](int i) {
          return Binding{queue(i), "#", {}};
        },
        kManyBindings);
    OneExchangeLookup lookup(*exchange);
    RouteResult result;
    const double alone = least_cpu_time([&] { walk_route(lookup, {"x", "#", {}, {}}, result); });
    EXPECT_LT(least_cpu_time([&] {
                walk_route(lookup, {"x", "#", keys, {}}, result);
              }),
              100 * alone)
        << type;
    EXPECT_EQ(result.queues.size(), size_t{kManyBindings});
  }
}

TEST(RoutingScale, ALargeWalkDoesNotSlowLaterOnesDown) {
  const BindingShape shape = [](int i) {
    return Binding{Destination::to_exchange(std::to_string(i)), i == 1 ? "one" : "many", {}};
  };
  const auto exchange = filled_exchange("direct", shape, 100'000);
  OneExchangeLookup lookup(*exchange);
  RouteResult result;
  const auto small_walks = [&] {
    for (int i = 0; i < 1000; ++i) walk_route(lookup, {"x", "one", {}, {}}, result);
  };
  const double before = least_cpu_time(small_walks);
  walk_route(lookup, {"x", "many", {}, {}}, result);
  EXPECT_LT(least_cpu_time(small_walks), kSlowdownMax * before);
}

TEST(RoutingScale, ASliceOfLargeBindingsEndsEarly) {
  const FieldTable large{{{"a", FieldValue::text(std::string(100'000, 'a'))}}};
  const auto exchange = filled_exchange(
      "fanout",
      [&](int i) {
        return Binding{queue(i), "", large};
      },
      50);
  BindingCursor cursor;
  size_t listed = exchange->bindings(cursor, 1000).size();
  EXPECT_FALSE(cursor.done);
  while (!cursor.done) listed += exchange->bindings(cursor, 1000).size();
  EXPECT_EQ(listed, 50U);
}

TEST(RoutingScale, LongPatternsAndManyHeadersClaimMoreUntilTheyAreUnbound) {
  const auto claim_of = [](const char* type, const std::string& key, const FieldTable& arguments) {
    const auto exchange = make_exchange(type);
    const uint64_t before = process_memory.definitions.used();
    EXPECT_TRUE(*exchange->bind(queue(1), key, arguments));
    const uint64_t claim = process_memory.definitions.used() - before;
    EXPECT_TRUE(exchange->unbind(queue(1), key, arguments));
    EXPECT_EQ(process_memory.definitions.used(), before);
    return claim;
  };
  const std::string dots(107, '.');
  EXPECT_EQ(claim_of("topic", "a.b.c", {}), kBindingClaimBytes + 8 * 5);
  EXPECT_EQ(claim_of("topic", dots, {}), claim_of("direct", dots, {}) + 100 * 160);
  FieldTable many;
  for (int i = 0; i < 14; ++i) many.set(std::to_string(i), FieldValue::int32(i));
  EXPECT_EQ(claim_of("headers", "", many), claim_of("direct", "", many) + 10 * 256);
}

}  // namespace
}  // namespace tarry::test
