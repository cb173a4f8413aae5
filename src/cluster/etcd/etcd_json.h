#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/cluster/coordinator.h"
#include "tarrymq/io/http_client.h"

// The bodies of etcd's JSON gateway. `prefix` ends with a slash. A function that reads an answer
// returns nothing if the answer is not what etcd sends for that request.

namespace tarry::transport {

struct EtcdError {
  /// These are gRPC's codes, apart from `no_answer`.
  enum class Code : int8_t {
    no_answer = -1,
    invalid_argument = 3,
    permission_denied = 7,
    failed_precondition = 9,
    unauthenticated = 16,
  };
  Code code = Code::no_answer;
  std::string text;

  bool says(std::string_view words) const {
    return code != Code::no_answer && text.find(words) != std::string::npos;
  }
  /// The request was not carried out, and a new token may help.
  bool needs_login() const;
  /// The request was not carried out, because this member cannot, as is the case with a learner.
  bool needs_other_member() const;
  /// The request was not carried out, and another member would give the same answer.
  bool is_refusal() const;
};

/// Returns the error in an answer or in a line of a stream, if it has one.
std::optional<EtcdError> etcd_error_in(std::string_view answer);
/// Returns the id of the etcd that has sent an answer or a line of a stream, or "".
std::string etcd_cluster_id_in(std::string_view answer);

std::string etcd_login_request(const std::string& user, const std::string& password);
std::optional<std::string> etcd_token_in(std::string_view answer);

std::string etcd_range_request(const std::string& prefix);
std::optional<Coordinator::Snapshot> etcd_snapshot_in(std::string_view answer,
                                                      const std::string& prefix);

std::string etcd_transaction_request(const Coordinator::Transaction& transaction,
                                     const std::string& prefix);
std::optional<Coordinator::Outcome> etcd_outcome_in(std::string_view answer,
                                                    const std::string& prefix);

std::string etcd_grant_request(int64_t seconds);
std::string etcd_lease_request(int64_t lease);
/// Reads the answer to a grant, a renewal or a revocation. A lease that has ended has 0 seconds.
std::optional<Coordinator::Lease> etcd_lease_in(std::string_view answer);

struct EtcdMemberStatus {
  std::string id, version;
  bool leader = false, learner = false;
  uint64_t size_bytes = 0;
  std::vector<std::string> alarms;  // of all members
};
std::optional<EtcdMemberStatus> etcd_status_in(std::string_view answer);

struct EtcdListedMember {
  std::string id, name;  // A member that has never started has no name and no URLs.
  std::vector<std::string> client_urls;
  bool learner = false;
  std::vector<std::string> peer_urls{};
};
std::vector<EtcdListedMember> etcd_members_in(std::string_view answer);

std::string etcd_watch_request(const std::string& prefix);
/// Reports whether the watch goes on after this line of its stream.
bool etcd_watch_continues(std::string_view line);

/// Returns the body of a successful answer, or else what went wrong.
Result<std::string, EtcdError> etcd_result_of(Result<HttpClient::Answer, std::string> answer);
HttpClient::Post etcd_post(std::string path, const std::string& token, std::string body);

}  // namespace tarry::transport
