#include "http/failures/lost_settings.h"

#include "http/api/common.h"
#include "tarrymq/broker/json_values.h"
#include "tarrymq/runtime/text.h"

namespace tarry::http {

Json losses_json(const SettingLosses& losses) {
  Json out = Json::array();
  for (const auto& [settings, queues] : losses)
    out.push_back(
        {{"settings", settings}, {"queues", queues.count}, {"queue_names", queues.names}});
  return out;
}

Json setting_json(const QueueSetting& setting) {
  return {{"value", to_json(setting.value)},
          {"source", setting.source_word()},
          {"source_name", text_or_null(setting.source_name)}};
}

void put_preview(Json& out, const SettingsPreview& preview) {
  out["dry_run"] = true;
  out["losses"] = losses_json(preview.losses);
  out["changes"] = Json::array();
  for (const auto& [key, change] : preview.changes) {
    out["changes"].push_back({{"setting", (change.before ? change.before : change.after)->name},
                              {"before", change.before ? setting_json(*change.before) : Json()},
                              {"after", change.after ? setting_json(*change.after) : Json()},
                              {"queues", change.queues.count},
                              {"queue_names", change.queues.names}});
  }
  if (preview.is_cut) out["changes_truncated"] = true;
}

Response with_losses(Response response, const SettingLosses& losses) {
  SettingNames all;
  for (const auto& [settings, queues] : losses) {
    for (const std::string_view name : items_of(settings, " "))
      all.emplace(name.substr(0, name.find(',')));
  }
  if (!all.empty()) response.headers.emplace_back("Tarry-Settings-Lost", lost_settings(all, {}));
  return response;
}

Answer<void> no_content_but_losses(Context& context, const Request& request, Responder responder) {
  const auto in_effect = [&context, vhost = request.capture(0), queue = request.capture(1)] {
    return context.broker.retry_rules->settings_of(vhost, queue);
  };
  return [=, before = in_effect()](const Result<void, PeerError>& changed) {
    if (!changed) return responder.send(error_response(changed.error()));
    const std::string lost = lost_settings(before, in_effect());
    responder.send(with_losses(Response::no_content(), {{lost, {}}}));
  };
}

}  // namespace tarry::http
