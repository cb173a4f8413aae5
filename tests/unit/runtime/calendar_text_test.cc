#include "tarrymq/runtime/calendar_text.h"

#include <gtest/gtest.h>

namespace tarry {
namespace {

constexpr int64_t kFirstOfMayMs = 1'935'385'200'000;  // 2031-05-01T07:00:00Z

TEST(CalendarText, J5_ItReadsWhatLanguagesPrint) {
  for (const char* text : {"2031-05-01T07:00:00Z",
                           "2031-05-01t07:00z",
                           "2031-05-01T07:00:00",
                           "2031-05-01T09:00:00.0000000+02:00",
                           "2031-05-01T12:30:00,000+0530",
                           "2031-05-01 02:00:00-05",
                           "2031-04-30T23:00-08:00",
                           "20310501T070000Z",
                           "2031/05/01 07:00:00",
                           " \"2031-05-01T07:00:00.000Z\"\n",
                           "2031-05-01 07:00:00 UTC",
                           "2031-05-01 09:00:00 +0200",
                           "2031-05-01 09:00:00 Europe/Berlin",
                           "2031-05-01T09:00+02:00[Europe/Berlin]",
                           "2031-05-01T09:00[Europe/Berlin][u-ca=iso8601]",
                           "2031-05-01T07:00Z[UTC]",
                           "2031-05-01 09:00:00 +0200 CEST m=+3600.000012345",
                           "2031-05-01 15:00:00 +0800 CST",
                           "2031-05-01 12:45:00 +0545 +0545",
                           "Thu, 01 May 2031 07:00:00 GMT",
                           "Thu, 1 May 2031 09:00:00 +0200 (CEST)",
                           "Thu, 01 May 2031 09:00:00.000000000 CEST +02:00",
                           "1 May 31 03:00 EDT",
                           "Thursday, 01-May-31 07:00:00 GMT",
                           "Thursday, 01-May-2031 07:00:00 UTC",
                           "Thu May  1 07:00:00 2031",
                           "Thu May 01 09:00:00 CEST 2031",
                           "Thu May 01 09:00:00 +0200 2031",
                           "Thu May 01 2031 09:00:00 GMT+0200 (Mitteleuropäische Sommerzeit)",
                           "Thursday, May 1, 2031 12:00:00 AM -07:00",
                           "May 1, 2031, 4:00 PM JST"})
    EXPECT_EQ(parse_calendar_text_ms(text), kFirstOfMayMs) << text;
  EXPECT_EQ(parse_calendar_text_ms("2031-05-01"), kFirstOfMayMs - 7 * 3'600'000);
}

TEST(CalendarText, J5_ItIsNeverEarly) {
  EXPECT_EQ(parse_calendar_text_ms("2031-05-01T07:00:00.25Z"), kFirstOfMayMs + 250);
  EXPECT_EQ(parse_calendar_text_ms("2031-05-01T07:00:00.250000001Z"), kFirstOfMayMs + 251);
  EXPECT_EQ(parse_calendar_text_ms("2031-10-26 02:30 Europe/Berlin"),
            parse_calendar_text_ms("2031-10-26T02:30+01:00"));
  EXPECT_EQ(parse_calendar_text_ms("2031-03-30 02:30 Europe/Berlin"),
            parse_calendar_text_ms("2031-03-30T03:30+02:00"));
}

TEST(CalendarText, J5_ItDoesNotGuess) {
  for (const char* text : {"",
                           "tomorrow",
                           "in 5h",
                           "09:00",
                           "May 2031",
                           "2031-05",
                           "1 May 09:00",
                           "5/1/2031 9:00:00 AM",
                           "01.05.2031 09:00",
                           "01-05-2031",
                           "2031-02-30",
                           "2031-13-01",
                           "2031-05-01T24:00",
                           "2031-05-01T09:60",
                           "2031-05-01T",
                           "2031-05-01 13:00 PM",
                           "2031-05-01T09:00+",
                           "2031-05-01T09:00+25:00",
                           "2031-05-01 09:00 10:00",
                           "2031-05-01 09:00 Mars/Olympus",
                           "2031-05-01T09:00[Europe/Berlin",
                           "2031-05-01 09:00 (",
                           "2031-05-011",
                           "Thu May 01 09:00:00 CST 2031",
                           "2031-05-01 or later"})
    EXPECT_EQ(parse_calendar_text_ms(text), std::nullopt) << text;
}

}  // namespace
}  // namespace tarry
