#include "session/publish/route_cache.h"

#include <gtest/gtest.h>

namespace tarry {
namespace {

ByteSpan route(std::string_view text) { return as_bytes(text); }

void put(RouteCache& cache, uint64_t version, size_t queues,
         std::shared_ptr<ExchangeFigures> figures) {
  RouteTargets targets(queues);
  EXPECT_EQ(cache.put(route("x"), version, targets, std::move(figures))->size(), queues);
}

TEST(RouteCacheTest, UsesAreAddedToTheExchangesFiguresOnceATurn) {
  auto figures = std::make_shared<ExchangeFigures>();
  RouteCache cache;
  put(cache, 1, 2, figures);
  ASSERT_NE(cache.find(route("x"), 1), nullptr);
  ASSERT_NE(cache.find(route("x"), 1), nullptr);
  cache.count_again(4);
  EXPECT_EQ(figures->in, 0u);
  cache.flush_counts();
  EXPECT_EQ(figures->in, 7u);  // the put was a publish, too
  EXPECT_EQ(figures->out, 14u);
  cache.flush_counts();
  EXPECT_EQ(figures->in, 7u);
}

TEST(RouteCacheTest, WhatWasCountedIsNotLostWhenRoutesAreForgotten) {
  auto figures = std::make_shared<ExchangeFigures>();
  {
    RouteCache cache;
    put(cache, 1, 1, figures);
    EXPECT_EQ(cache.find(route("x"), 2), nullptr);  // another version: all is forgotten
    EXPECT_EQ(figures->in, 1u);
    put(cache, 2, 1, figures);
  }
  EXPECT_EQ(figures->in, 2u);
}

TEST(RouteCacheTest, ARouteThatTakesAnothersPlaceLeavesItsCountBehind) {
  auto figures = std::make_shared<ExchangeFigures>(), other = std::make_shared<ExchangeFigures>();
  RouteCache cache;
  put(cache, 1, 1, figures);
  put(cache, 1, 3, other);
  cache.flush_counts();
  EXPECT_EQ(figures->in, 1u);
  EXPECT_EQ(other->out, 3u);
}

TEST(RouteCacheTest, CopiesAreCountedWithTheTargetsThatEachUseHad) {
  auto figures = std::make_shared<ExchangeFigures>();
  RouteCache cache;
  put(cache, 1, 1, figures);
  put(cache, 1, 3, figures);
  put(cache, 1, 5, figures);
  cache.forget_use();
  cache.flush_counts();
  EXPECT_EQ(figures->in, 2u);
  EXPECT_EQ(figures->out, 4u);
}

}  // namespace
}  // namespace tarry
