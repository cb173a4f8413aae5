#pragma once

#include "http/api/api.h"
#include "tarrymq/broker/management/preview.h"

// Says which messages a change of settings or an import removes, before and after it.
namespace tarry::http {

/// Returns words such as "a, b and 3 more".
std::string some_names(const NamedQueues& queues);
/// Returns sentences about the messages that leave at once, and then about later ones.
std::vector<std::string> risk_sentences(const MessageRisks& risks, bool names_vhosts);
/// Puts those and the figures into the report of a dry run, and into its answer.
void report_risks(const MessageRisks& risks, bool names_vhosts, Report& report, Json& answer);

/// Tells the caller and the auditor how many messages the change has removed.
void report_removed(Request& request, uint64_t count, Response& response);
/// Sends the answer to a change that is in force, once the queues have removed their messages.
void send_with_removed(std::shared_ptr<Request> request, const Responder& responder,
                       const MessageRisks& risks, Response response);
/// Is the Audit::amend of such a route.
void amend_with_removed(AuditEvent& event, const Request&, const Json&, bool);

}  // namespace tarry::http
