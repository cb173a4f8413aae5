#pragma once

#include <optional>
#include <string>
#include <vector>

#include "links/run.h"
#include "tarrymq/links/amqp_client.h"

namespace tarry::links {

/// The connection to one end of a link. It tries the end's URIs in random order, and fails the run
/// if none works or the connection is lost. A local end is a pair of sockets.
class Peer : protected AmqpClient::Events {
 public:
  /// Begins to close, and returns true once it has.
  bool close();
  bool is_open() const { return client_ && client_->open(); }

 protected:
  /// `role` is "source" or "target".
  Peer(Run& run, const char* role, const LinkDefinition::End& end, LinkStatus::End& shown);

  void connect();
  void keep_alive(int64_t now_ms);
  /// Calls before_write() and sends the output, once the loop's present work is done.
  void flush();
  virtual void before_write() = 0;
  /// The server has answered close().
  virtual void on_closed() {}
  /// Offers a message again that admit() has put off.
  void resume();
  void fail(const std::string& why);
  bool has_socket() const { return place_ != nullptr; }
  AmqpClient& client() { return *client_; }
  const LinkUri& uri() const { return *uri_; }

  Run& run_;

 private:
  void begin(SocketStream stream);
  void read();
  void take(ByteSpan bytes);
  void write();
  void drop(const std::string& why);

  const char* const role_;
  LinkStatus::End& shown_;
  std::vector<const LinkUri*> untried_;
  const LinkUri* uri_ = nullptr;
  std::unique_ptr<SocketPlace> place_;
  DialTarget target_;
  std::optional<Dialer> dialer_;
  SocketStream stream_;
  std::optional<SocketWatch> watch_;
  std::optional<AmqpClient> client_;
  std::string unparsed_;
  bool was_open_ = false, closing_ = false, flushing_ = false, reading_ = false;
  bool more_to_read_ = false;
  int64_t heard_ms_ = 0, sent_ms_ = 0, replied_ms_ = 0, dialed_ms_ = 0;
  uint64_t replies_ = 0;
};

}  // namespace tarry::links
