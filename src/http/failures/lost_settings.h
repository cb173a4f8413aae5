#pragma once

#include "http/api/api.h"
#include "tarrymq/broker/management/retry_rules.h"

// Tells the caller what a change does to the settings of queues.
namespace tarry::http {

Json losses_json(const SettingLosses& losses);
/// Returns the value and its source.
Json setting_json(const QueueSetting& setting);
/// Adds the fields that every dry run has.
void put_preview(Json& out, const SettingsPreview& preview);
/// Adds the header Tarry-Settings-Lost if anything is lost.
Response with_losses(Response response, const SettingLosses& losses);
/// Returns the answer for a change of the queue that the request names. Call it before the change.
Answer<void> no_content_but_losses(Context& context, const Request& request, Responder responder);

}  // namespace tarry::http
