#include "tarrymq/runtime/printable.h"

#include <gtest/gtest.h>

#include <random>

namespace tarry {
namespace {

TEST(Printable, EscapesControlsAndKeepsOtherText) {
  EXPECT_EQ(printable("a\n\x7f\u009b\u202e\xc3 \u00e4\U0001F600"),
            "a\\x0a\\x7f\\xc2\\x9b\\xe2\\x80\\xae\\xc3 \u00e4\U0001F600");
  EXPECT_EQ(printable_json("[\n\"\u009b\u00e4\u2028\xff\"]"),
            "[\n\"\\u009b\u00e4\\u2028\\ufffd\"]");
}

TEST(Printable, ALongTextKeepsBothEnds) {
  const std::string shown = printable("start" + std::string(70'000, 'x') + "cause", 64);
  EXPECT_EQ(shown, "startxxxxxxxxxxxxx[... 70010 bytes in all ...]xxxxxxxxxxxxxcause");
}

TEST(Printable, AnyBytesBecomeBoundedTextThatNeedsNoMoreEscapes) {
  constexpr std::string_view kBytes = "a\n\x1b\x80\x9b\xa8\xc2\xc3\xe2\xed\xf0\x9f\xff";
  std::mt19937 random(1);
  for (int round = 0; round < 2'000; ++round) {
    std::string text(random() % 100, ' ');
    for (char& c : text) c = kBytes[random() % kBytes.size()];
    const size_t bytes_max = 64 + random() % 200;
    const std::string shown = printable(text, bytes_max);
    ASSERT_TRUE(is_utf8(shown) && shown.size() <= bytes_max) << shown;
    ASSERT_EQ(printable(shown), shown);
  }
}

}  // namespace
}  // namespace tarry
