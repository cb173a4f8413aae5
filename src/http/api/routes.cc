#include "http/api/routes.h"

#include "http/api/common.h"
#include "tarrymq/queue/setting_table.h"

namespace tarry::http {

void Serve::send(Asked request, Responder to, Result<Listing, Response> listing) {
  if (!listing) return to.send(listing.error());
  send_list(request, std::move(to), std::move(*listing));
}

Serve in_vhost(const Serve& serve, SeesAll who) {
  return [serve, who](Context& context, std::shared_ptr<Request> request, Responder responder) {
    const bool sees_all = who == SeesAll::everyone ||
                          (who == SeesAll::monitoring && request->caller.monitoring()) ||
                          (who == SeesAll::administrator && request->caller.administrator());
    const auto vhost = listed_vhost(context, *request, sees_all);
    if (!vhost) return responder.send(vhost.error());
    request->scope_vhost = *vhost;
    serve.run(context, std::move(request), std::move(responder));
  };
}

Row Routes::operator()(Method method, std::string_view path, const Serve& serve,
                       const char* summary, const char* statuses) const {
  auto handler = [&in = context, serve](std::shared_ptr<Request> request, Responder responder) {
    serve.run(in, std::move(request), std::move(responder));
  };
  return router.add(method, path, access, std::move(handler), chapter, summary, statuses);
}

Row Routes::list(std::string_view path, const Serve& serve, const char* summary) const {
  return (*this)(kGet, path, serve, summary).on(Work::listing).query({kPaging});
}

std::vector<Field> fields_of(std::span<const SettingKey> settings) {
  using enum ValueRange::Type;
  std::vector<Field> fields;
  for (const SettingKey& key : settings) {
    const auto type = key.values.type;
    fields.emplace_back(key.name,
                        type == duration         ? Field::duration
                        : type == rate           ? Field::rate
                        : type == boolean        ? Field::flag
                        : key.values.is_number() ? Field::integer
                                                 : Field::text,
                        kOptional, key.help);
  }
  return fields;
}

}  // namespace tarry::http
