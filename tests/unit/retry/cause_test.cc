// The names of causes (retry-spec 46).
#include "tarrymq/retry/cause.h"

#include <gtest/gtest.h>

#include <fstream>
#include <random>
#include <set>

#include "support/source_tree.h"

namespace tarry {
namespace {

std::string cause_of(std::string_view error) { return cause_of_line(error_line(error)); }

TEST(Cause, Rule46_RealTracesKeepTheirCausesWhenTheyAreCut) {
  std::ifstream causes(test::source_path("tests/traces/causes.tsv"));
  size_t count = 0;
  for (std::string name, cause; std::getline(std::getline(causes, name, '\t'), cause); ++count) {
    std::ifstream file(test::source_path("tests/traces/texts/" + name));
    std::string plain, windows, coloured;
    for (std::string line; std::getline(file, line);) {
      plain += line + "\n";
      windows += line + "\r\n";
      coloured += "\x1b[1;31m" + line + "\x1b[0m\n";
    }
    for (std::string text : {plain, windows, coloured}) {
      for (const size_t bytes_max : {100'000U, 4096U, 1000U, 300U}) {
        text = shortened_error(text, bytes_max);
        EXPECT_LE(text.size(), bytes_max);
        EXPECT_EQ(cause_of(text), cause) << name << " in " << bytes_max;
      }
    }
  }
  EXPECT_GE(count, 39u);
}

TEST(Cause, Rule46_ALongLineLosesItsEndUnlessItIsAChain) {
  std::string steps;
  for (int i = 0; i < 1000; ++i) steps += "call the next layer: ";
  EXPECT_TRUE(cause_of(shortened_error(steps + "refused", 4096)).ends_with("layer: refused"));
  for (const std::string& line : {"SqlException: " + steps, "no such column (" + steps + ")"}) {
    EXPECT_EQ(cause_of(line), line.substr(0, 160));
    EXPECT_EQ(shortened_error(line, 4096), line.substr(0, 4096));
  }
}

TEST(Cause, Rule46_AnExceptionGroupIsNamedByItsFirstMember) {
  const std::string plain = "Traceback (most recent call last):\n  File \"a.py\"\nOSError: plain\n";
  const std::string head =
      "  + Exception Group Traceback (most recent call last):\n  |   File \"a.py\", line 4\n"
      "  | ExceptionGroup: tasks (2 sub-exceptions)\n";
  const std::string group = head +
                            "  +-+---------------- 1 ----------------\n"
                            "    | ExceptionGroup: inner (1 sub-exception)\n"
                            "    +-+---------------- 1 ----------------\n"
                            "      | Traceback (most recent call last):\n"
                            "      |   File \"a.py\", line 9, in f\n      |     g()\n"
                            "      | KeyError: 'CHF'\n"
                            "      +------------------------------------\n"
                            "    +---------------- 2 ----------------\n"
                            "    | ValueError: second\n    +------------------------------------\n";
  EXPECT_EQ(cause_of(group), "KeyError: 'CHF'");
  EXPECT_EQ(cause_of(group.substr(2)), "KeyError: 'CHF'");
  EXPECT_EQ(cause_of(plain + group), "KeyError: 'CHF'");
  EXPECT_EQ(cause_of(group + plain), "OSError: plain");
  EXPECT_EQ(cause_of(head), "ExceptionGroup: tasks (* sub-exceptions)");
}

TEST(Cause, Rule46_AStackTraceIsNamedByItsException) {
  const std::initializer_list<std::pair<const char*, const char*>> cases{
      {"Traceback (most recent call last):\r\n  File \"a.py\", line 4, in f\r\n    g()\r\n"
       "KeyError: 'CHF'\r\n",
       "KeyError: 'CHF'"},
      {"Traceback (most recent call last):\n  File \"a.py\", line 4, in f\nOSError: x\n\nDuring "
       "handling of the above exception, another exception occurred:\n\nTraceback (most recent "
       "call last):\n  File \"a.py\", line 6, in f\n    raise\n    ^^^^^\n"
       "psycopg2.errors.UniqueViolation: duplicate key\nDETAIL: Key (id)=(7) exists.",
       "psycopg2.errors.UniqueViolation: duplicate key"},
      {"ne 9, in g\n  File \"a.py\", line 4, in f\n    g()\nTimeoutError", "TimeoutError"},
      {"Traceback (most recent call last):\n  File \"a.py\", line 4, in f\n    g(",
       "File \"a.py\", line *, in f"},
      {"Exception in thread \"main\" java.lang.NullPointerException: no order\n\tat A.b(A.java:3)",
       "java.lang.NullPointerException: no order"},
      {"org.x.ListenerExecutionFailedException: threw\n\tat A.b(A.java:3)\nCaused by: "
       "java.io.IOException: a\n\t... 3 more\nCaused by: java.net.ConnectException: refused\n\tat "
       "B",
       "java.net.ConnectException: refused (in ListenerExecutionFailedException)"},
      {"TypeError: Cannot read properties of undefined\n    at charge (/srv/a.js:4:9)",
       "TypeError: Cannot read properties of undefined"},
      {"/srv/a.js:4\n  throw e;\n  ^\n\nError: connect ECONNREFUSED 10.0.0.7:5432\n    at x "
       "(a:1:2)",
       "Error: connect ECONNREFUSED *"},
      {"PHP Fatal error:  Uncaught App\\CardException: card in use in /srv/a.php:12\nStack "
       "trace:\n#0 /srv/b.php(3): f()\n#1 {main}\n\nNext RuntimeException: outer in /srv/c.php:1",
       "App\\CardException: card in use"},
      {"Unhandled exception. System.InvalidOperationException: no stock\r\n   at A.B() in C:\\a.cs",
       "System.InvalidOperationException: no stock"},
      {"System.AggregateException: One or more\n ---> System.TimeoutException: late\n   at A.B()\n"
       "   --- End of inner exception stack trace ---",
       "System.TimeoutException: late (in AggregateException)"},
      {"\n\n  the first line \nthe second", "the first line"},
      {" \r\n", ""}};
  for (const auto& [error, cause] : cases) EXPECT_EQ(cause_of(error), cause) << error;
}

TEST(Cause, Rule46_IdsAndNumbersAreIgnoredButCodesAreNot) {
  const std::initializer_list<std::pair<const char*, const char*>> cases{
      {"HTTP 503 from the bank (request deadbeef)", "HTTP 503 from the bank (request *)"},
      {"HTTP/1.1 404 for /orders/4711/pay", "HTTP/1.1 404 for /orders/*/pay"},
      {"Request failed with status code 429", "Request failed with status code 429"},
      {"HTTPError: 502 Server Error after 3.5s", "HTTPError: 502 Server Error after *"},
      {"Order 503 Failed: the query returned 450 rows",
       "Order * Failed: the query returned * rows"},
      {"451 greylisted", "451 greylisted"},
      {"MailError: 550 5.1.1 address unknown", "MailError: 550 * address unknown"},
      {"SMTPDataError: (451, b'try again')", "SMTPDataError: (451, b'try again')"},
      {"450 rows are locked: 500 ms passed", "* rows are locked: * ms passed"},
      {"404 of 900 failed", "* of * failed"},
      {"477 not found", "* not found"},
      {"order 451 greylisted", "order * greylisted"},
      {"[Errno 111] at 2026-01-02T03:04:05.678Z", "[Errno 111] at *"},
      {"no user anna.b+shop@example.com.", "no user *."},
      {"S3 has no 123e4567-e89b-12d3-a456-426614174000 or ch_AbCdEfGhIj", "S3 has no * or *"},
      {"Http2Error: db.example.com:5432 is down", "Http2Error: db.example.com:* is down"},
      {"Größe 12 passt nicht", "Größe * passt nicht"}};
  for (const auto& [error, cause] : cases) EXPECT_EQ(cause_of(error), cause);
}

TEST(Cause, Rule46_RandomIdsOfAnyLengthGiveOneCause) {
  std::mt19937 random(46);
  std::set<std::string> causes;
  for (int i = 0; i < 20'000; ++i) {
    std::string id;
    while (id.size() < 8) id += "0123456789abcdef"[random() % 16];
    causes.insert(cause_of("order " + std::to_string(random() % 2000) + " (" + id + ") " +
                           std::string(300, 'x')));
  }
  ASSERT_EQ(causes.size(), 1u);
  EXPECT_EQ(causes.begin()->size(), 160u);
}

// Stored redrives and users' scripts have these.
TEST(Cause, Rule46_EscapesAreNoNumbers) {
  EXPECT_EQ(cause_of(R"(no \ud83d\ude00 for M\u00fcller in order 17)"),
            R"(no \ud83d\ude00 for M\u00fcller in order *)");
  EXPECT_EQ(cause_of(R"(\u001b[1;31mTimeout\x1b[0m after 30 s)"), "Timeout after * s");
}

TEST(Cause, Rule46_AnIdNeverChanges) { EXPECT_EQ(cause_id("No error text"), "64ccfbd69cfb"); }

}  // namespace
}  // namespace tarry
