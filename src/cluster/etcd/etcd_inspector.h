#pragma once

#include <functional>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "cluster/etcd/etcd_request.h"

namespace tarry::transport {

/// What one URL of etcd_endpoints has answered.
struct EtcdFinding {
  std::string url;
  std::string trouble;  // "" if a member works there
  /// It is also empty if the member answers, but does not tell this user its status.
  std::optional<EtcdMemberStatus> status;
};

/// Matches the findings with etcd's list of members, which may be empty, and judges the result.
EtcdHealth judge_etcd(const std::vector<EtcdListedMember>& listed,
                      std::vector<EtcdFinding> findings);

/// Asks each URL for its member's status and for the list of members. Neither question writes to
/// etcd. It connects to no other URL, because that would get the password.
class EtcdInspector {
 public:
  explicit EtcdInspector(EtcdMembers& members) : members_(members), deadline_(members.loop()) {}
  void inspect(std::function<void(EtcdHealth)> done);

 private:
  void on_status(size_t member, const Result<std::string, EtcdError>& answer);
  void end_request(size_t member);
  void finish();

  EtcdMembers& members_;
  const EtcdQuestion status_question_{"/v3/maintenance/status", "{}", true, {}};
  const EtcdQuestion list_question_{"/v3/cluster/member/list", "{}", true, {}};
  std::vector<EtcdListedMember> listed_;  // It is kept while no member answers.
  std::function<void(EtcdHealth)> done_;
  std::vector<EtcdFinding> findings_;
  std::map<size_t, EtcdRequest> requests_;
  LoopTimer deadline_;
};

}  // namespace tarry::transport
