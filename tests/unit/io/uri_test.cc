#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <random>

#include "tarrymq/io/uri.h"

namespace tarry {
namespace {

constexpr UriForm kTypedUrl{"http", "http://host", 15672, 15672, "http", "usual"};
constexpr UriForm kTypedBroker{"amqp", "amqp://host", 5672, 5671, "", "usual"};

std::string parts_of(std::string_view text, const UriForm& form) {
  const auto uri = Uri::parse(text, form);
  if (!uri) return "refused";
  return uri->user.value_or("-") + " " + uri->password.value_or("-") + " " + uri->where.text() +
         (uri->tls ? " tls " : " ") + uri->vhost.value_or(uri->path) + uri->query;
}

class UriMaker {
 public:
  explicit UriMaker(unsigned seed) : random_(seed) {}
  size_t below(size_t bound) { return random_() % bound; }
  std::string one_of(std::initializer_list<const char*> texts) {
    return texts.begin()[below(texts.size())];
  }
  std::string bytes() {
    constexpr std::string_view kMarks = ":/?#@%[]&=+ .2Fa";
    std::string text(1 + below(8), '\0');
    for (char& c : text)
      c = below(4) == 0 ? static_cast<char>(below(256)) : kMarks[below(kMarks.size())];
    return text;
  }

 private:
  std::mt19937 random_;
};

TEST(Uri, WhatIsWrittenIsReadInEveryForm) {
  for (unsigned seed = 1; seed <= 2000; ++seed) {
    UriMaker make(seed);
    const bool amqp = make.below(2) == 0, tls = make.below(2) == 0;
    const std::string user = make.bytes(), password = make.bytes(), name = make.bytes();
    const HostPort where{make.one_of({"a", "mq-1.example.", "10.0.0.1", "::1", "fd00::1:2"}),
                         static_cast<uint16_t>(1 + make.below(65535))};
    const std::string text =
        make.one_of({"", " ", "\t"}) +
        (amqp ? make.one_of({"amqp", "AMQP"}) : make.one_of({"http", "Http"})) +
        (tls ? "s://" : "://") + percent_encode(user, "@") + ":" + percent_encode(password, "@:") +
        "@" + where.text() + "/" + percent_encode(name) + "?heartbeat=7" +
        make.one_of({"", "\r\n"});
    const std::string expected = user + " " + password + " " + where.text() +
                                 (tls ? " tls " : " ") + (amqp ? name : "/" + percent_encode(name));
    for (const UriForm& form : {amqp ? kBrokerForm : kUrlForm, amqp ? kTypedBroker : kTypedUrl})
      ASSERT_EQ(parts_of(text, form), expected + "?heartbeat=7") << "seed " << seed;
    const auto link = LinkUri::parse(text);
    ASSERT_TRUE(link) << text;
    EXPECT_EQ(link->heartbeat_s, amqp ? 7 : 30);
    const auto shown = LinkUri::parse(link->shown);
    ASSERT_TRUE(shown && !shown->user && shown->where == where && shown->vhost == link->vhost)
        << text;
  }
}

TEST(Uri, ARefusalShowsARightOneAndNoPartOfTheText) {
  for (const UriForm& form : {kBrokerForm, kUrlForm, kTypedBroker, kTypedUrl}) {
    EXPECT_TRUE(LinkUri::parse(form.example, form));
    size_t refusals = 0;
    for (unsigned seed = 1; seed <= 1000; ++seed) {
      UriMaker make(seed);
      std::string text = make.one_of({"amqp://", "https://", "amqps:/", "", "SECRET://"});
      for (size_t left = 1 + make.below(6); left > 0; --left)
        text +=
            make.one_of({"SECRET", ":SECRET", "@host", ":1", "?verify=SECRET", "/", "%", "#", "["});
      const auto uri = LinkUri::parse(text, form);
      if (uri) continue;
      ++refusals;
      ASSERT_THAT(uri.error(), ::testing::EndsWith(std::string(form.example))) << text;
      ASSERT_EQ(uri.error().find("SECRET"), std::string::npos) << text;
    }
    EXPECT_GT(refusals, 100u);
  }
}

TEST(Uri, ACommandFillsInWhatIsMissing) {
  EXPECT_EQ(parts_of("amqp://", kBrokerForm), "- - localhost:5672 ");
  EXPECT_EQ(parts_of("amqps://kim@:1//", kBrokerForm), "kim - localhost:1 tls /");
  EXPECT_EQ(parts_of("amqps://h%6fst/", kBrokerForm), "- - host:5671 tls ");
  EXPECT_EQ(parts_of("kim:@", kTypedUrl), "kim  usual:15672 ");
  EXPECT_EQ(parts_of("https://host/mq/#/queues/a@b", kTypedUrl), "- - host:15672 tls /mq/");
  for (const char* bad :
       {"host", "http://host", "amqp://host:", "amqp://:0", "amqp://h:65536", "amqp://h:x",
        "amqp://h/a/b", "amqp://u:1/2@h", "amqp://u:50%@h", "amqp://u:p@s/s@h", "amqp://u:p@s?s@h"})
    EXPECT_EQ(parts_of(bad, kBrokerForm), "refused") << bad;
}

TEST(Uri, OnlyATypedUrlMayHaveAQuestionMarkInItsLogin) {
  EXPECT_EQ(parts_of("http://u:1?a#b%z%41%@h", kTypedUrl), "u 1?a#b%zA% h:15672 ");
  EXPECT_EQ(parts_of("http://u:1?a@h", kUrlForm), "- - u:1 ?a@h");
}

TEST(Uri, WhatTheRfcForbidsIsEncodedAndAQueryStays) {
  EXPECT_EQ(parts_of("https://kim@mail.example:p w[@h/a b/\xC3\xBC[0]/5%?c[]=1&d=%#x", kUrlForm),
            "kim@mail.example p w[ h:443 tls /a%20b/%C3%BC%5B0%5D/5%25?c[]=1&d=%");
}

TEST(Uri, ALinkIsLocalOnlyWithoutAServer) {
  EXPECT_EQ(LinkUri::parse("amqp://kim@/a#b")->scheme, LinkUri::Scheme::local);
  EXPECT_EQ(LinkUri::parse("amqp://kim@/a#b")->vhost, "a#b");
  EXPECT_EQ(LinkUri::parse("amqp://u:p@h/a@b")->vhost, "a@b");
  for (const char* bad : {"amqp://:5672", "amqps://", "http://", "host", "://host", "httpx://h",
                          "amqp://u:p?@h", "http://u:%@h", "amqp://h?heartbeat=x", "amqp://h?%"})
    EXPECT_FALSE(LinkUri::parse(bad)) << bad;
}

}  // namespace
}  // namespace tarry
