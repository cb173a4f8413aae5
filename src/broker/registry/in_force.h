#pragma once

// Orders management requests relative to what clients do on other shards
// (docs/reference/guarantees.md).

#include <functional>
#include <string_view>
#include <utility>

#include "broker/core.h"

namespace tarry {

/// Runs `work` on the first shard, once every shard has reached the end of the mail that it has
/// now.
void after_mail(Core& core, std::function<void()> work);

/// Runs `work` on the first shard, once every shard has handled the mail and the socket input that
/// it had at the time of the call. Any thread may call it.
void after_what_was_sent(Core& core, std::function<void()> work);

/// Does the same, but also waits for what that input causes on other shards, such as the requeues
/// of a closed connection. The queues have published their figures by then.
void after_effects(Core& core, std::function<void()> work);

/// Runs `then` once the last change of the definition with this key is durable, perhaps at once.
void when_stored(Core& core, std::string_view key, Task then);

/// Returns an answer that passes a success on to `answer` with after_effects().
template <class T>
Answer<T> once_in_force(Core& core, Answer<T> answer) {
  return [&core, answer = std::move(answer)](Result<T, PeerError> result) {
    if (!result) return answer(std::move(result));
    after_effects(core,
                  [answer, result = std::move(result)]() mutable { answer(std::move(result)); });
  };
}

/// Answers a DELETE of something that does not exist. Callers take the 404 to mean that it is gone
/// for good, so the answer waits for an earlier deletion that is not stored yet.
template <class T>
void answer_already_deleted(Core& core, std::string_view key, const Answer<T>& answer,
                            PeerError error) {
  when_stored(core, key, [answer, error = std::move(error)] { answer(error); });
}

}  // namespace tarry
