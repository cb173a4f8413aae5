#include "http/failures/lost_settings.h"

#include "http/api/common.h"
#include "tarrymq/runtime/text.h"

namespace tarry::http {

Json losses_json(const SettingLosses& losses) {
  Json out = Json::array();
  for (const auto& [settings, queues] : losses)
    out.push_back(
        {{"settings", settings}, {"queues", queues.count}, {"queue_names", queues.names}});
  return out;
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
