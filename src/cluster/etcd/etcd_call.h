#pragma once

#include <functional>
#include <list>
#include <optional>
#include <vector>

#include "cluster/etcd/etcd_request.h"

namespace tarry::transport {

/// Gets the answer to one question from any member of etcd. It asks the next member when one fails
/// or is slow. It still listens to the slow one, so that an etcd that is slow everywhere works too.
/// Meanwhile it asks those again that have failed: when etcd's leader dies, that member is silent,
/// and the others fail only until they have elected a new one.
///
/// A question that is not repeatable goes to another member only if it has not been sent.
class EtcdCall {
 public:
  /// Takes the body of an answer, and returns false if it is malformed.
  using Reader = std::function<bool(std::string_view)>;
  /// Gets nothing if the reader has taken an answer.
  using Done = std::function<void(std::optional<Coordinator::Failure>)>;

  EtcdCall(EtcdMembers& members, EtcdQuestion question, Reader reader, Done done);

 private:
  struct Attempt {
    Attempt(EventLoop& loop, size_t asked) : member(asked), alarm(loop) {}
    size_t member = 0;
    bool repeated = false;  // The call does not wait for it.
    bool slow = false;
    LoopTimer alarm;
    std::optional<EtcdRequest> request;
  };
  using Attempts = std::list<Attempt>;

  Attempt& ask(size_t member);
  void ask_next_member();
  void ask_failed_members_later();
  void on_slow(Attempts::iterator attempt);
  void on_answer(Attempts::iterator attempt, Result<std::string, EtcdError> answer);
  void give_up_on_silence(Attempts::iterator attempt, int64_t silent_ms);
  void give_up(Attempts::iterator attempt, const std::string& why);
  void finish(std::optional<Coordinator::Failure> failure);

  EtcdMembers& members_;
  const EtcdQuestion question_;
  Reader reader_;
  Done done_;
  const size_t first_member_;
  size_t asked_ = 0;
  Attempts attempts_;
  std::vector<std::string> failures_;  // the latest of each member
  LoopTimer repeat_;
};

}  // namespace tarry::transport
