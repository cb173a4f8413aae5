#pragma once

#include <functional>
#include <optional>

#include "cluster/etcd/etcd_request.h"

namespace tarry::transport {

/// Keeps a watch on the cluster's keys open. Each new watch begins at the present revision and
/// counts as a change itself, so neither a gap nor a compaction can hide one.
class EtcdWatch {
 public:
  EtcdWatch(EtcdMembers& members, const std::string& prefix, std::function<void()> changed);
  ~EtcdWatch();

 private:
  void open();
  bool on_line(std::string_view line);
  void reopen_later();

  EtcdMembers& members_;
  std::function<void()> changed_;
  EtcdQuestion question_;
  std::optional<EtcdRequest> request_;
  LoopTimer alarm_;
  size_t member_ = 0;
  size_t failures_ = 0;  // since a watch last worked
};

}  // namespace tarry::transport
