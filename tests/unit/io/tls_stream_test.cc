#include "tarrymq/io/tls_stream.h"

#include <gtest/gtest.h>

#include <array>
#include <random>

#include "support/tls_client.h"
#include "tarrymq/runtime/descriptor.h"

namespace tarry::testing {
namespace {

/// Both ends run on the test's thread, and so share its buffers. The parameter is TLS' version.
class TlsStreams : public ::testing::TestWithParam<int> {
 protected:
  void SetUp() override {
    std::array<int, 2> pair{};
    ASSERT_EQ(::socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, pair.data()), 0);
    sockets = {Descriptor(pair[0]), Descriptor(pair[1])};
    const CertificateFiles files(CertificateFiles::Key::elliptic);
    server = TlsStream::begin((*TlsContext::open(files.settings, true))->new_session(), pair[0]);
    const TlsContext::Made context(SSL_CTX_new(TLS_client_method()), SSL_CTX_free);
    SSL_CTX_set_max_proto_version(context.get(), GetParam());
    client = TlsStream::begin(TlsHandle(SSL_new(context.get())), pair[1]);
    SSL_set_connect_state(client->session());
    for (int step = 0; step < 4; ++step) {
      ASSERT_NE(client->shake_hands(), TlsStream::Step::failed);
      ASSERT_NE(server->shake_hands(), TlsStream::Step::failed);
    }
  }
  static std::string read(TlsStream& from, size_t room) {
    std::string got(room, '\0');
    got.resize(std::max<ssize_t>(from.read(std::as_writable_bytes(std::span(got))), 0));
    return got;
  }

  std::array<Descriptor, 2> sockets;
  std::unique_ptr<TlsStream> server, client;
};

TEST_P(TlsStreams, WhatWasTakenArrivesWhateverTheSizesOfReadsAndWrites) {
  std::mt19937 random(1);
  const auto any_size = [&] { return 1 + random() % (size_t{1} << random() % 20); };
  std::string text(4 << 20, '\0');
  for (char& c : text) c = static_cast<char>(random());
  struct Way {
    TlsStream &from, &to;
    size_t sent = 0, received = 0, flushed = 0;
  };
  std::array<Way, 2> ways{{{*server, *client}, {*client, *server}}};
  int short_writes = 0;
  while (ways[0].received < text.size() || ways[1].received < text.size()) {
    Way& way = ways.at(random() % 2);
    if (random() % 2 == 0) {
      if (random() % 8 == 0) SSL_key_update(way.from.session(), SSL_KEY_UPDATE_REQUESTED);
      const std::string piece = text.substr(way.sent, any_size());
      const ssize_t taken = way.from.write(as_bytes(piece));
      ASSERT_TRUE(taken >= 0 || errno == EAGAIN) << way.from.failure().text;
      way.sent += std::max<ssize_t>(taken, 0);
      if (taken == std::ssize(piece)) way.flushed = way.sent;
      short_writes += taken < std::ssize(piece);
      continue;
    }
    const size_t room = any_size();
    const std::string got = read(way.to, room);
    ASSERT_EQ(way.to.failure().error, 0) << way.to.failure().text;
    ASSERT_EQ(text.compare(way.received, got.size(), got), 0);
    way.received += got.size();
    ASSERT_TRUE(got.size() == room || way.received >= way.flushed) << "a short read left bytes";
  }
  EXPECT_GT(short_writes, 0);
}

TEST_P(TlsStreams, TheEndComesAfterTheLastBytes) {
  ASSERT_EQ(client->write(as_bytes(std::string_view("last"))), 4);
  client->end_writing();
  EXPECT_EQ(read(*server, 100), "last");
  std::array<std::byte, 1> room{};
  EXPECT_EQ(server->read(room), 0);
}

TEST_P(TlsStreams, APeerThatIsGoneEndsReadsAndFailsWrites) {
  sockets[1] = {};
  std::array<std::byte, 1> room{};
  EXPECT_EQ(server->write(room), -1);
  EXPECT_EQ(server->failure().error, EPIPE);
  EXPECT_TRUE(server->read(room) == 0 || errno == ECONNRESET);
}

INSTANTIATE_TEST_SUITE_P(Versions, TlsStreams, ::testing::Values(TLS1_2_VERSION, TLS1_3_VERSION));

}  // namespace
}  // namespace tarry::testing
