#include <gtest/gtest.h>

#include <regex>

#include "monitor/timeline/chat_text.h"

namespace tarry::monitor {
namespace {

TEST(ChatText, NothingIsLeftThatAChatTakesForALinkOrAMention) {
  const std::regex markup(R"([<>@]|[.:#~&]\S|\]\()");
  for (const char* text :
       {"see https://login.example/reset", "HTTP://localhost", "at www.example.org.", "example.org",
        "(10.0.0.1:8080/a)", "mailto:kim@example.org", "tel:5550100", "slack://open", "s3://a",
        "[here](/admin)", "<https://a.example|bank>", "<!channel> @all #general ~town-square",
        "example\\.org", "example&#46;org", "example&period;org", "b\u00fccher.\u0440\u0444",
        "a..b://c", "a12:34", "12:3456.example"}) {
    const std::string shown = without_markup(text);
    EXPECT_FALSE(std::regex_search(shown.starts_with("12:34") ? shown.substr(5) : shown, markup))
        << shown;
  }
  EXPECT_EQ(without_markup("after 58.9s 1.org 1.2.org"), "after 58.9s 1\u2024org 1.2\u2024org");
  EXPECT_EQ(without_markup("a\u3002org a\uff0eorg a\uff61org"), "a\u2024org a\u2024org a\u2024org");
}

TEST(ChatText, SentencesAndTimesStayAsTheyAre) {
  const char* line = "Since 03:14 UTC, pay in shop: HTTP 503. So far, 1,204 messages waited.";
  EXPECT_EQ(without_markup(line), line);
}

}  // namespace
}  // namespace tarry::monitor
