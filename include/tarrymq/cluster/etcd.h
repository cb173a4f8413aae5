#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "tarrymq/cluster/coordinator.h"
#include "tarrymq/runtime/result.h"

namespace tarry {

/// How a node and etcd authenticate each other.
struct EtcdAccess {
  std::string user, password;       // Without a user, it does not log in.
  std::string ca_file;              // "" trusts the system's certificate authorities.
  std::string cert_file, key_file;  // "" shows no client certificate.
};

struct EtcdOptions {
  std::vector<std::string> endpoints;  // whole URLs, at least one
  std::string cluster_name;    // The keys are below /tarrymq/<cluster_name>/.
  EtcdAccess access;
  /// After this time without an answer, a call also asks the next endpoint. A transaction that has
  /// been sent fails after twice this time, and any other request after three times this time.
  int64_t patience_ms = 1'000;
};

class Etcd : public Coordinator {
 public:
  /// Reads the certificates again, and logs in anew. An error changes nothing.
  virtual Result<void, std::string> reload(const EtcdAccess& access) = 0;
};

/// Returns a coordinator that uses etcd's JSON gateway. It does not connect yet, so an error means
/// a bad setting; it is a line for the operator. All callbacks run on the coordinator's one thread,
/// so they must neither block nor destroy it. The process must ignore SIGPIPE.
///
/// revoke() succeeds if the lease has already ended.
Result<std::unique_ptr<Etcd>, std::string> open_etcd(const EtcdOptions& options);

}  // namespace tarry
