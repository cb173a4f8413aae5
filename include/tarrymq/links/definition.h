#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "tarrymq/amqp/field_table.h"
#include "tarrymq/io/uri.h"
#include "tarrymq/links/status.h"

namespace tarry {

inline constexpr std::string_view kShovel = "shovel", kUpstream = "federation-upstream",
                                  kUpstreamSet = "federation-upstream-set";
inline bool defines_link(std::string_view component) {
  return component == kShovel || component == kUpstream || component == kUpstreamSet;
}

/// What a shovel or an upstream says, after it has been checked.
struct LinkDefinition {
  struct End {
    std::vector<LinkUri> uris;  // It is not empty, and each has a vhost unless it is a URL.
    LinkPlace place;
    FieldTable queue_arguments;
    bool predeclared = false;

    /// Reports whether all of its URIs stand for this broker.
    bool is_local() const;
    bool shares_an_address(const End& other) const;
  };

  LinkStatus::Kind kind = LinkStatus::Kind::shovel;
  End source, target;
  uint16_t prefetch = 1000;
  std::string ack_mode = "on-confirm";
  int64_t reconnect_delay_ms = 5000;  // 0: never
  std::string consumer_tag;
  FieldTable consumer_arguments;

  bool ends_after_queue_length = false;
  std::optional<uint64_t> ends_after_count;
  std::optional<int64_t> ends_after_ms;

  FieldTable properties;  // to set, by their names in AMQP 0-9-1
  bool forward_headers = false, timestamp_header = false, keeps_user_id = false;
  bool as_is = false;  // A message enters the target queue with its own exchange, key and history.
  bool imports = false;    // It does that with the messages of an outbox, which have their records.
  bool on_demand = false;  // The shovel moves only what the readers of the target queue ask for.
  /// The other keys of a shovel that may have `on_demand`, in encoded form, or else "". That key
  /// alone can change without a new run.
  std::string keys_besides_demand;

  std::vector<std::string> secrets;  // the keys that sign requests
  std::vector<std::pair<std::string, std::string>> http_headers;
  std::optional<LinkUri> proxy;
  std::vector<std::string> hidden_texts;  // the secrets that a receiver may repeat in an answer
  int64_t request_timeout_ms = 30'000;

  bool calls_url() const { return target.uris.front().scheme == LinkUri::Scheme::http; }
  bool is_federation() const { return kind == LinkStatus::Kind::federation; }
};

/// These check the value of a parameter in `vhost`. The error names all its faults. This broker
/// listens on `ports`.
Result<LinkDefinition, std::string> parse_shovel(const FieldTable& value, const std::string& vhost,
                                                 const std::vector<uint16_t>& ports);
/// The target of the result has no queue. Neither has the source, unless the upstream names one.
Result<LinkDefinition, std::string> parse_upstream(const FieldTable& value,
                                                   const std::string& vhost);

}  // namespace tarry
