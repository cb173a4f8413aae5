#include "links/run.h"

#include <algorithm>
#include <filesystem>

#include "tarrymq/runtime/clock.h"
#include "tarrymq/runtime/printable.h"

namespace tarry::links {

int64_t time_of_day_ms() {
  static const SystemClock clock;
  return static_cast<int64_t>(clock.system_now().floor_ms());
}

std::unique_ptr<SocketPlace> Run::take_socket(bool is_local) {
  return shared.sockets.take(link.vhost, is_local, monotonic_ms());
}

void Run::fail(std::string why) {
  if (failure.empty()) failure = std::move(why);
  finishing = true;
  wake();
}

void Run::note(const std::string& error, const std::string& brief) {
  constexpr size_t kErrorBytesMax = 1000;
  std::string shown = printable(error, kErrorBytesMax);
  LogReaders readers;
  const LinkUri& from = definition.source.uris.front();
  if (definition.source.uris.size() == 1 && from.scheme == LinkUri::Scheme::local)
    readers = {LogReaders::Kind::of_queue, *from.vhost, status.source.place.queue.value_or("")};
  status.error_privacy = {readers, brief == error ? "" : printable(brief, kErrorBytesMax)};
  const std::string line = label() + ": " + shown, &for_all = status.error_privacy.brief;
  if (shown != status.last_error && shared.log.admits(line, link.vhost)) {
    log_private("links", LogLevel::warn, line,
                {readers, for_all.empty() ? line : label() + ": " + for_all});
  }
  status.last_error = std::move(shown);
  status.last_error_ms = shared.host.broker_ms();
}

std::string Run::label() const {
  const std::string what = definition.is_federation()
                               ? "federation of queue '" + *status.target.place.queue + "' from '"
                               : "shovel '";
  return printable(what + link.name + "' in vhost '" + link.vhost + "'");
}

Result<DialTarget, std::string> Run::dial_target(const LinkUri& uri) {
  DialTarget target{uri.where, nullptr, uri.connection_timeout_ms};
  target.advice.has_no_tls = "; leave out the s of the scheme";
  target.check = [hosts = &shared.options.hosts, host = uri.where.host,
                  may_loop_back = trusted](const SocketAddress& address) {
    return hosts->refusal(host, address, may_loop_back);
  };
  target.tls_name = uri.tls_name;
  // TCP must not give up before the heartbeats do, because a cut doubles what is in flight.
  constexpr int64_t kSilenceMinS = 60, kSilenceMaxS = 65'000;
  target.silence_s = static_cast<int>(std::clamp(2 * uri.heartbeat_s, kSilenceMinS, kSilenceMaxS));
  target.sockets = shared.sockets.count() + 1;
  if (!uri.tls) return target;
  // The broker can read keys that its users cannot, and opening a pipe would stop all links.
  if (!trusted && !uri.cert_file.empty())
    return std::string("only an administrator's links may use certfile and keyfile");
  std::string key = uri.verify ? "v" : "";
  for (const std::string& file : {uri.ca_file, uri.cert_file, uri.key_file}) {
    std::error_code missing;
    if (!file.empty() && !std::filesystem::is_regular_file(file, missing))
      return "'" + file + "' is not a file that the broker can read";
    key += '\0' + file;
  }
  key += '\0' + uri.key_password;
  std::erase_if(shared.tls, [](const auto& entry) { return entry.second.expired(); });
  target.tls = shared.tls[key].lock();
  if (target.tls) return target;
  auto made = open_client_tls({"cacertfile", "certfile", "keyfile", uri.ca_file, uri.cert_file,
                               uri.key_file, uri.key_password, uri.verify});
  if (!made) return made.error();
  shared.tls[key] = target.tls = *made;
  return target;
}

}  // namespace tarry::links
