// The pages: "/" is one document, and what it needs is below /assets/<version>/, all of it in this
// program.
#include <absl/strings/str_replace.h>

#include <algorithm>

#include "http/api/common.h"
#include "http/node/assets.h"

namespace tarry::http {
namespace {

/// Scripts, styles and calls of this server alone; nothing inline, no frame around it, no form that
/// leads elsewhere.
constexpr const char* kPagePolicy =
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
    "form-action 'none'; "
    "base-uri 'none'; frame-ancestors 'none'";
/// Where the document says that its files are, in the tree; in an answer the version is in its
/// place.
constexpr const char* kPlaceInTree = "assets/dev/";

std::string_view content_type_of(std::string_view path) {
  constexpr std::pair<std::string_view, std::string_view> kTypes[] = {
      {".html", "text/html; charset=utf-8"},
      {".css", "text/css; charset=utf-8"},
      {".js", "text/javascript; charset=utf-8"},
      {".mjs", "text/javascript; charset=utf-8"},
      {".svg", "image/svg+xml"}};
  for (const auto& [end, type] : kTypes) {
    if (path.ends_with(end)) return type;
  }
  return "application/octet-stream";
}

const AssetBytes* find_asset(std::string_view path) {
  const auto all = page_assets();
  const auto found = std::ranges::find(all, path, &AssetBytes::path);
  return found == all.end() ? nullptr : &*found;
}

Response page_answer(std::string_view path, std::string body, const char* cache) {
  Response response = Response::text(std::move(body), std::string(content_type_of(path)));
  response.headers.emplace_back("Content-Security-Policy", kPagePolicy);
  response.headers.emplace_back("Cache-Control", cache);
  return response;
}

/// A browser may keep what has the version of this program in its path. With another version (a
/// page that was open while the broker was replaced) it gets what there is now, and keeps it not.
Response asset(Context&, const Request& request) {
  const std::string path = request.capture(1) + "/" + request.capture(2);
  const AssetBytes* found = find_asset(path);
  if (found == nullptr) return Response::not_found();
  const bool current = request.capture(0) == page_assets_version();
  return page_answer(path, std::string(found->text),
                     current ? "public, max-age=31536000, immutable" : "no-store");
}

Response front_page(Context&, const Request&) {
  static const std::string kDocument =
      absl::StrReplaceAll(std::string(find_asset("index.html")->text),
                          {{kPlaceInTree, "assets/" + std::string(page_assets_version()) + "/"}});
  return page_answer("index.html", kDocument, "no-cache");
}

}  // namespace

void add_page_routes(Router& router, Context& context) {
  const Routes add{router, context, "", Access::anyone};
  add(kGet, "/", front_page, "");
  add(kGet, "/assets/{version}/{folder}/{file}", asset, "");
}

}  // namespace tarry::http
