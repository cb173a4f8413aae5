#include "tarrymq/runtime/result.h"

#include <gtest/gtest.h>

#include <memory>
#include <string>

namespace tarry {
namespace {

using Owner = std::shared_ptr<int>;
struct Refusal {
  int code = 0;
  Owner owner;
};

TEST(Result, HoldsTheSideThatItsArgumentFits) {
  const Result<int, std::string> value = 7, error = "no";
  ASSERT_TRUE(value);
  EXPECT_EQ(*value, 7);
  EXPECT_EQ(value.error(), "");
  EXPECT_FALSE(error);
  EXPECT_EQ(error.error(), "no");
  EXPECT_TRUE((Result<void, std::string>()));
  EXPECT_FALSE((Result<void, std::string>("")));
}

TEST(Result, AnArgumentThatFitsBothSidesNeedsATag) {
  using Text = Result<std::string, std::string>;
  EXPECT_FALSE((std::is_constructible_v<Text, std::string>));
  EXPECT_EQ(*Text(kAsValue, "yes"), "yes");
  EXPECT_EQ(Text(kAsError, "no").error(), "no");
}

TEST(Result, EveryCopyOfEitherSideIsDestroyedOnce) {
  const Owner value = std::make_shared<int>(), error = std::make_shared<int>();
  {
    Result<Owner, Refusal> good = value, bad = Refusal{1, error}, copy = good;
    EXPECT_EQ(value.use_count(), 3);
    copy = bad;
    EXPECT_EQ(value.use_count(), 2);
    EXPECT_EQ(error.use_count(), 3);
    bad = std::move(good);
    EXPECT_EQ(*bad, value);
    EXPECT_EQ(value.use_count(), 2);
    EXPECT_EQ(error.use_count(), 2);
  }
  EXPECT_EQ(value.use_count(), 1);
  EXPECT_EQ(error.use_count(), 1);
}

TEST(Result, AValueThatCannotBeCopiedIsMovedOut) {
  Result<std::unique_ptr<int>> result = std::make_unique<int>(7);
  EXPECT_FALSE(std::is_copy_constructible_v<decltype(result)>);
  EXPECT_EQ(**Result<std::unique_ptr<int>>(std::move(result)), 7);
}

}  // namespace
}  // namespace tarry
