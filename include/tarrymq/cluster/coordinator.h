#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <string>
#include <vector>

#include "tarrymq/runtime/cluster_control.h"
#include "tarrymq/runtime/result.h"

namespace tarry {

/// The small consistent store on which the nodes agree. etcd implements it for the daemon, and the
/// simulation has a fake. Keys are relative to the cluster's prefix, such as "nodes/a".
///
/// No call blocks. Each `done` runs exactly once on any thread, unless the coordinator is destroyed
/// first. Calls may overtake each other, and a slow one does not hold up the others.
class Coordinator {
 public:
  struct Entry {
    std::string value;
    int64_t revision = 0;  // of its last change
    int64_t lease = 0;
  };
  /// All keys of the cluster at one instant, which is not before the call began.
  struct Snapshot {
    int64_t revision = 0;
    std::map<std::string, Entry> entries;
  };
  struct Transaction {
    struct Put {
      std::string key, value;
      int64_t lease = 0;
    };
    /// The revision that each of these keys must have. 0 requires that the key does not exist.
    std::map<std::string, int64_t> expected;
    std::vector<Put> puts;
    std::vector<std::string> erases;
  };
  struct Outcome {
    bool succeeded = false;
    Snapshot after;
  };
  struct Lease {
    int64_t id = 0;
    int64_t seconds = 0;  // It may be more than was asked for.
  };
  struct Failure {
    enum class Kind : uint8_t {
      /// There was no answer, or a write was answered with "the database is full". The write may
      /// have taken effect, or may still do so, even much later.
      unknown,
      lease_gone,  // The lease has ended, and nothing was changed.
      refused,     // Nothing was changed: the login failed, or a permission is missing.
    };
    Kind kind = Kind::unknown;
    std::string text;  // names the endpoint and the cause
  };
  template <class T>
  using Done = std::function<void(Result<T, Failure>)>;

  virtual ~Coordinator() = default;
  virtual void read(Done<Snapshot> done) = 0;
  /// It never sends a transaction a second time if the first one may have arrived.
  virtual void transact(Transaction transaction, Done<Outcome> done) = 0;
  virtual void grant(int64_t seconds, Done<Lease> done) = 0;
  virtual void renew(int64_t lease, Done<Lease> done) = 0;
  /// Ends a lease and erases its keys.
  virtual void revoke(int64_t lease, Done<void> done) = 0;
  /// Asks each member how it is. Do not call it again before `done` has run.
  virtual void inspect(std::function<void(EtcdHealth)> done) = 0;
  /// `changed` runs on any thread when a key may have changed. It is only a hint to read again.
  /// Call it at most once.
  virtual void watch(std::function<void()> changed) = 0;
};

}  // namespace tarry
