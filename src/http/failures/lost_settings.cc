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

void put_preview(Request& request, Json& out, const SettingsPreview& preview) {
  Report& report = request.report;
  for (const auto& [settings, queues] : preview.losses) {
    report.warnings.push_back("This takes " + settings + " from " +
                              counted(queues.count, "queue", "queues") + ": " + some_names(queues) +
                              "." +
                              (std::ranges::count(items_of(settings, ", "), "retries") > 0
                                   ? " A rejected message will no longer wait before it comes back."
                                   : ""));
    report.facts["losses"].push_back(settings);
  }
  report_risks(preview.risks, false, report, out);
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

void send_with_losses(const std::shared_ptr<Request>& request, const Responder& responder,
                      const SettingsPreview& preview, Response response) {
  SettingNames all;
  for (const auto& [settings, queues] : preview.losses) {
    for (const std::string_view name : items_of(settings, " "))
      all.emplace(name.substr(0, name.find(',')));
  }
  if (!all.empty()) response.headers.emplace_back("Tarry-Settings-Lost", lost_settings(all, {}));
  send_with_removed(request, responder, preview.risks, std::move(response));
}

void change_override(const std::shared_ptr<Request>& request, const Responder& responder,
                     const Result<SettingsPreview, PeerError>& preview,
                     const std::function<void(Answer<void>)>& change) {
  if (request->audit.is_dry_run) {
    if (!preview) return responder.send(error_response(preview.error()));
    Json out;
    put_preview(*request, out, *preview);
    return responder.send(Response::json(out));
  }
  // The change waits for what clients have sent, so it may find a queue that the preview did not.
  change([=, effects = preview ? *preview : SettingsPreview()](const auto& changed) {
    if (!changed) return responder.send(error_response(changed.error()));
    send_with_losses(request, responder, effects, Response::no_content());
  });
}

}  // namespace tarry::http
