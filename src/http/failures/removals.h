#pragma once

#include <memory>
#include <string>

#include "http/api/common.h"
#include "tarrymq/broker/management/queues.h"

// The dry runs and the results of declaring, emptying and deleting queues and exchanges.
namespace tarry::http {

inline constexpr const char* kNotRouted =
    "The message was not accepted: either no binding matches its routing key, or a queue has "
    "refused it.";

/// Returns the most messages that the caller has agreed to.
inline uint64_t confirmed_messages(const Request& request) {
  return request.confirmed ? request.confirmed->messages : UINT64_MAX;
}

/// Answers a declaration. A client may have made the same object since its precondition was
/// checked.
Answer<bool> declared(std::shared_ptr<Request> request, Responder responder);

/// Returns words such as "the rules 'a' and 'b'", or "2 rules" for a caller who may not see them.
std::string names_in_words(const NamedQueues& all, const char* one, const char* many,
                           bool shows_names = true);

/// Adds to a dry run, whose summary has counted them, that so many messages leave the queue, and
/// whether its trash will keep them.
void foresee_trash(Context& context, Request& request, const QueueInfo& queue, uint64_t messages);
void note_unacked(Report& report, uint64_t count);
/// Returns the sentence that says where removed messages are, with a space before it, or "".
std::string trash_in_words(uint64_t messages, uint64_t kept);

/// Runs `then` where the request is served, if the caller may take the messages of the path's
/// queue, or delete it. Otherwise it sends the refusal.
void when_may_take(Context& context, const Request& request, const Responder& responder,
                   bool deletes, std::function<void()> then);

/// These answer a dry run.
void foresee_purge(Context& context, std::shared_ptr<Request> request, Responder responder);
void foresee_queue_deletion(Context& context, std::shared_ptr<Request> request,
                            Responder responder);
Response foresee_exchange_deletion(Context& context, Request& request);

}  // namespace tarry::http
