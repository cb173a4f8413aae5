#include "tarrymq/amqp/route.h"

#include <gtest/gtest.h>

#include "unit/amqp/amqp_support.h"

namespace tarry {
namespace {

TEST(Route, SplitsIntoTheNamesItWasMadeOf) {
  const std::string route = make_route("ex", "a.b");
  EXPECT_EQ(route, "\2ex\3a.b");
  EXPECT_EQ(split_route(as_bytes(route)).exchange, "ex");
  EXPECT_EQ(split_route(as_bytes(route)).routing_key, "a.b");
}

TEST(Route, AMalformedRouteHasEmptyNames) {
  const std::string route = make_route("ex", "a.b");
  for (size_t size = 0; size < route.size(); ++size) {
    EXPECT_EQ(split_route(test::ExactCopy(route.substr(0, size)).span()).exchange, "") << size;
  }
  EXPECT_EQ(split_route(as_bytes(route + "c")).routing_key, "");
}

TEST(Route, NamesAreShortenedTo255Bytes) {
  const std::string route = make_route(std::string(255, 'e'), std::string(300, 'k'));
  EXPECT_EQ(split_route(as_bytes(route)).exchange, std::string(255, 'e'));
  EXPECT_EQ(split_route(as_bytes(route)).routing_key, std::string(255, 'k'));
}

TEST(Route, TheExchangeIsComparedInFull) {
  EXPECT_TRUE(route_has_exchange(as_bytes(make_route("ex", "")), "ex"));
  EXPECT_FALSE(route_has_exchange(as_bytes(make_route("ex2", "")), "ex"));
  EXPECT_FALSE(route_has_exchange(as_bytes(make_route("", "ex")), "ex"));
  EXPECT_FALSE(route_has_exchange({}, "ex"));
}

TEST(Route, OnlyTheDefaultExchangeHasADefaultExchangeKey) {
  EXPECT_EQ(default_exchange_key(as_bytes(make_route("", "orders"))), "orders");
  EXPECT_EQ(default_exchange_key(as_bytes(make_route("ex", "orders"))), "");
  EXPECT_EQ(default_exchange_key({}), "");
}

}  // namespace
}  // namespace tarry
