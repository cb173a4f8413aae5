#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "broker/core.h"
#include "broker/moves/desk.h"
#include "broker/registry/in_force.h"
#include "broker/vhost/vhost_face.h"
#include "broker/wording.h"
#include "tarrymq/broker/management.h"
#include "tarrymq/runtime/shard.h"

namespace tarry {

class LinkManager;
class ScheduleManager;
struct UserTerms;

/// Fills `out`, which must then stay where it is.
void make_managers(Core& core, const std::shared_ptr<LinkManager>& links,
                   const std::shared_ptr<ScheduleManager>& schedules, Management& out);
// Each resource of Management is implemented by a class in the file with its name.
std::shared_ptr<UserOperations> make_user_manager(Core& core, LinkManager& links);
std::shared_ptr<PermissionOperations> make_permission_manager(Core& core, LinkManager& links);
std::shared_ptr<VhostOperations> make_vhost_manager(Core& core);
std::shared_ptr<NodeOperations> make_node_manager(Core& core, ConnectionOperations& connections);
std::shared_ptr<ExchangeOperations> make_exchange_manager(Core& core);
std::shared_ptr<QueueOperations> make_queue_manager(Core& core, RetryOperations& retries);
std::shared_ptr<ConnectionOperations> make_connection_manager(Core& core);
std::shared_ptr<PolicyOperations> make_policy_manager(Core& core);
std::shared_ptr<ParameterOperations> make_parameter_manager(Core& core, LinkManager& links);
std::shared_ptr<DefinitionOperations> make_definition_manager(Core& core, const Management& broker);
std::shared_ptr<RetryOperations> make_retry_manager(Core& core);
std::shared_ptr<RetryRuleOperations> make_retry_rule_manager(Core& core);
std::shared_ptr<FlowOperations> make_flow_manager(Core& core);
std::shared_ptr<ImportOperations> make_import_manager(Core& core);
std::shared_ptr<StreamOperations> make_stream_manager(Core& core);
/// It also sets Core::audit.
std::shared_ptr<AuditOperations> make_audit_manager(Core& core);
std::shared_ptr<RecordOperations> make_record_manager(Core& core);
std::shared_ptr<FailureOperations> make_failure_manager(Core& core, RetryOperations& retries);

/// Reads the payloads that are in files, from message `next` on, and then answers. Only a shard may
/// call it.
template <class Page>
void read_body_files(const std::shared_ptr<Page>& page, size_t next, const Answer<Page>& answer) {
  while (next < page->messages.size() && !page->messages[next].body_file) ++next;
  if (next == page->messages.size()) return answer(std::move(*page));
  auto& message = page->messages[next];
  const auto file = std::move(message.body_file);
  file->read(*Shard::current(), 0, message.body.size(), [page, next, answer](BodyFile::Read read) {
    if (!read.failure.empty()) return answer(PeerError::soft(506, read.failure));
    page->messages[next].body = std::move(read.bytes);
    read_body_files(page, next + 1, answer);
  });
}

/// Does what UserOperations::put does. The import at the start is the way back into a broker, so it
/// may replace a protected user and the last administrator.
void store_user(Core& core, UserInfo info, const std::optional<std::string>& password,
                UserTerms terms, bool at_start, const Answer<bool>& answer);
/// Returns the queue whose `settings` a request is about, if `login` is null or has the right. The
/// caller holds the registry's lock.
Result<std::shared_ptr<QueueEntry>, PeerError> managed_queue(const Core& core, const Login* login,
                                                             Right right, std::string_view vhost,
                                                             std::string_view queue,
                                                             std::string_view settings);
/// Changes a queue's entry and adds what has to be stored to the batch, or fails and leaves the
/// entry as it is.
using QueueEdit = std::function<Result<void, PeerError>(QueueEntry&, DefinitionBatch&)>;
/// Edits a live queue. The answer comes when that is durable and the queue has been sent its new
/// settings. Only the first shard may call it. An import has no `login` and needs no right.
void change_queue(Core& core, const Login* login, const std::string& vhost,
                  const std::string& queue, std::string_view settings, const QueueEdit& edit,
                  const Answer<void>& answer);
/// These two edits do not ask whether what they set has an effect, because an export may hold an
/// override or exceptions that have lost their rule. An empty exception removes that of its key.
void set_flow_override(QueueEntry& entry, const FlowValues& changes, DefinitionBatch& batch);
Result<void, PeerError> set_exceptions(QueueEntry& entry, const GroupExceptions& changes,
                                       DefinitionBatch& batch);
/// Replaces the override of a live queue (retry-spec 36), or removes it if `changes` has no value.
/// The rest is as for change_queue().
void change_retry_override(Core& core, const Login* login, const std::string& vhost,
                           const std::string& queue, const std::optional<RetryOverride>& changes,
                           const Answer<void>& answer);

/// One change of the registry and of its stored definitions. It holds the registry's lock until it
/// is refused or committed, so that no answer is given under the lock.
template <class T>
class RegistryChange {
 public:
  RegistryChange(Core& core, const Answer<T>& answer) : core_(core), answer_(answer) {}

  void put(std::string key, std::string value) {
    batch_.puts.emplace_back(std::move(key), std::move(value));
  }
  void erase(std::string key) { batch_.erases.push_back(std::move(key)); }
  DefinitionBatch& batch() { return batch_; }
  /// Answers when the change is durable.
  void commit(Result<T, PeerError> result = {}) {
    core_.commit(lock_, std::move(batch_), [answer = answer_, result] { answer(result); });
  }
  /// Answers without a change.
  void leave(Result<T, PeerError> result) {
    lock_.unlock();
    answer_(std::move(result));
  }
  void refuse(PeerError error) { leave(std::move(error)); }
  void refuse_as_deleted(std::string_view key, std::string text) {
    lock_.unlock();
    answer_already_deleted(core_, key, answer_, PeerError::not_found(std::move(text)));
  }

 private:
  Core& core_;
  const Answer<T>& answer_;
  Registry::Lock lock_{core_.registry.mutex};
  DefinitionBatch batch_;
};

/// Calls `work` after_what_was_sent with the vhost, an actor for `login`, the `arguments` and an
/// answer. It answers 404 if there is no such vhost.
template <class T, class Work, class... Arguments>
void in_vhost(Core& core, const Login& login, const std::string& vhost, Answer<T> answer, Work work,
              Arguments... arguments) {
  after_what_was_sent(core, [=, &core, answer = once_in_force(core, std::move(answer))] {
    std::shared_lock lock(core.registry.mutex);
    const auto found = core.registry.find_vhost(vhost);
    lock.unlock();
    if (!found) return answer(no_vhost(vhost));
    const auto face = core.face(found);
    // The face lives until the answer.
    Answer<T> done = [face, answer](Result<T, PeerError> result) { answer(std::move(result)); };
    std::invoke(work, *face, Actor{&login, ConnectionId{}, core.desks[0]->me()}, arguments...,
                std::move(done));
  });
}

/// Returns an answer that passes an error on to `answer`, and `value` in place of a success.
template <class From, class To>
Answer<From> answer_with(Answer<To> answer, To value) {
  return [answer = std::move(answer), value](const Result<From, PeerError>& result) {
    answer(result ? success(value) : result.error());
  };
}

inline PeerError unknown_limit(const std::string& limit, const char* allowed) {
  return bad_request("unknown limit '" + limit + "': expected " + allowed);
}

inline void set_limit(std::map<std::string, int64_t>& limits, const std::string& limit,
                      std::optional<int64_t> value) {
  if (value)
    limits[limit] = *value;
  else
    limits.erase(limit);
}

}  // namespace tarry
