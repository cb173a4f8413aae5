#include "http/api/routes.h"

#include "tarrymq/queue/setting_table.h"

namespace tarry::http {

Row Routes::operator()(Method method, std::string_view path, const Serve& serve,
                       const char* summary, const char* statuses) const {
  auto handler = [&in = context, serve](std::shared_ptr<Request> request, Responder responder) {
    if (serve.at_once) return responder.send(serve.at_once(in, *request));
    serve.later(in, std::move(request), std::move(responder));
  };
  return router.add(method, path, access, std::move(handler), chapter, summary, statuses);
}

Row Routes::list(std::string_view path, const MakeListing& make, const char* summary) const {
  const auto serve = [make](Context& in, std::shared_ptr<Request> request, Responder responder) {
    auto listing = make(in, *request);
    if (!listing) return responder.send(listing.error());
    send_list(std::move(request), std::move(responder), std::move(*listing));
  };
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
