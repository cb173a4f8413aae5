#include "links/webhook_definition.h"

#include "tarrymq/runtime/base64.h"
#include "tarrymq/runtime/spaces.h"

namespace tarry::links {

void read_webhook(KeyReader& in, LinkDefinition& out, bool calls_url) {
  constexpr std::string_view kEncoded = "whsec_";
  for (const std::string& text : in.texts("dest-http-secret")) {
    const std::string_view secret = without_white_space(text);
    const auto key = secret.starts_with(kEncoded) ? base64_decode(secret.substr(kEncoded.size()))
                                                  : std::string(secret);
    if (!key || key->empty()) in.fault("dest-http-secret", "is empty, or not Base64 after whsec_");
    out.secrets.push_back(key.value_or(""));
  }
  out.request_timeout_ms = in.milliseconds("dest-timeout", 0.001).value_or(out.request_timeout_ms);
  if (!calls_url) {
    for (const char* key : {"dest-http-secret", "dest-timeout"}) {
      if (in.find(key)) in.fault(key, "needs a URL as 'dest-uri'");
    }
    return;
  }
  for (const char* key : {"src-exchange", "dest-queue", "dest-exchange", "dest-exchange-key"}) {
    if (in.find(key)) in.fault(key, "cannot be used with a URL");
  }
  if (out.ack_mode != "on-confirm") in.fault("ack-mode", "must be on-confirm for a URL");
}

}  // namespace tarry::links
