#include "http/server/message.h"

#include <algorithm>

namespace tarry::http {

const std::string* Request::query_value(std::string_view name) const {
  for (const auto& [key, value] : query) {
    if (key == name) return &value;
  }
  return nullptr;
}

std::string Request::query_text(std::string_view name, const char* fallback) const {
  const std::string* value = query_value(name);
  return value != nullptr ? *value : fallback;
}

bool Request::query_flag(std::string_view name) const { return query_text(name) == "true"; }

Response Response::json(const Json& value, int status) {
  return {status, "application/json", json_text(value), {}};
}

Response Response::error(int status, std::string_view error, std::string_view reason) {
  return json(Json{{"error", error}, {"reason", reason}}, status);
}

void Responder::send_later(std::function<Response()> make) const {
  go_on_later([state = state_, make = std::move(make)] { state->send(make()); });
}

void Responder::go_on_later(std::function<void()> work) const {
  if (state_->sink && !abandoned()) state_->sink->run_later(std::move(work));
}

void send_in_pieces(const Responder& responder, Response start, BodyWriter write) {
  if (!write(start.body)) return responder.send(std::move(start));
  if (start.body.size() < kPieceBytes) {
    // Doubling would copy the piece several times, and at last ask the kernel for new pages.
    start.body.reserve(kPieceBytes + kPieceBytes / 2);
    return responder.go_on_later(
        [responder, start = std::move(start), write = std::move(write)]() mutable {
          send_in_pieces(responder, std::move(start), std::move(write));
        });
  }
  Response next;
  next.rest = std::move(start.rest);
  start.rest = [next = std::move(next), write = std::move(write)](const Responder& to) mutable {
    send_in_pieces(to, std::move(next), std::move(write));
  };
  responder.send(std::move(start));
}

}  // namespace tarry::http
