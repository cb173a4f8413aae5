#pragma once

#include "http/failures/risk_words.h"
#include "tarrymq/broker/management/retry_rules.h"

// Tells the caller what a change does to the settings of queues.
namespace tarry::http {

Json losses_json(const SettingLosses& losses);
/// Returns the value and its source.
Json setting_json(const QueueSetting& setting);
/// Fills in the report of a dry run, and adds the fields that every such answer has.
void put_preview(Request& request, Json& out, const SettingsPreview& preview);
/// Sends the answer to a change that is in force, with what it has taken from queues.
void send_with_losses(const std::shared_ptr<Request>& request, const Responder& responder,
                      const SettingsPreview& preview, Response response);
/// Answers the dry run of a change of an override, or calls `change` with the answer for it.
void change_override(const std::shared_ptr<Request>& request, const Responder& responder,
                     const Result<SettingsPreview, PeerError>& preview,
                     const std::function<void(Answer<void>)>& change);

}  // namespace tarry::http
