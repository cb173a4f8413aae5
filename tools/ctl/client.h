#pragma once

#include <functional>
#include <memory>
#include <nlohmann/json.hpp>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace ctl {

using Json = nlohmann::json;

/// What a run ends with; `tarrymqctl help` lists them.
enum ExitCode : int {
  kExitWell = 0,
  kExitRefused = 1,      // the broker said no: the text says why
  kExitUsage = 2,        // the command line
  kExitUnreachable = 3,  // no broker there, or no answer in time
  kExitForbidden = 4,    // wrong user or password, or not allowed
  kExitNotFound = 5,     // no such queue, user, ...
};

/// Ends the command: one line for stderr, and the exit code. Thrown, since a command is a straight
/// line of steps.
struct Failure {
  ExitCode code;
  std::string line;
};

using Query = std::vector<std::pair<std::string, std::string>>;

struct Answer {
  int status = 0;
  std::string body;
  Json json() const;  // null if there is no body; Failure if it is no JSON
};

inline constexpr const char* kListRule =
    "each address after a comma must begin with http:// or https://";

/// Where the broker's HTTP API is, and as whom.
struct Target {
  std::string scheme = "http", host = "127.0.0.1", user = "guest", password = "guest", ca_file;
  std::string prefix;          // what a proxy expects before /api, without a final slash
  std::string cluster_secret;  // If it is set, it takes the place of the user and the password.
  std::string option = "--uri";  // what gave the address, for error texts
  int port = 15672;
  int timeout_s = 60;
  bool insecure = false;
  bool may_be_list = false;  // A comma in the login may have been meant to end an address.
  /// http://user:password@host:port/prefix; parts that are missing stay as they are. Failure if it
  /// is no such thing.
  void read_uri(const std::string& uri);
  /// Returns host:port/prefix.
  std::string address() const;
};

/// Calls of the HTTP API, one after the other. Only a GET reuses a connection or is ever repeated.
class Client {
 public:
  /// Bytes sent or received so far, and of how many (0: not known).
  using Progress = std::function<void(uint64_t done, uint64_t total)>;

  /// Takes the next part of a download, and returns false if it cannot.
  using Sink = std::function<bool(std::string_view bytes)>;

  explicit Client(Target target);
  ~Client();
  Client(const Client&) = delete;
  Client& operator=(const Client&) = delete;

  /// `path` begins with /api; its parts are encoded already. Failure unless the status is 2xx.
  Answer call(const std::string& method, const std::string& path, const std::string& body = "");
  /// The same without the check of the status: for questions whose answer may be "no".
  Answer try_call(const std::string& method, const std::string& path, const std::string& body = "",
                  const Sink& sink = {});
  /// Passes the body of a GET to `sink` as it arrives. The timeout applies only to silence.
  void download(const std::string& path, const Sink& sink);
  Json get(const std::string& path, const Query& query = {});
  /// Like get(), but returns null if the broker refuses. It serves optional information, such as
  /// the counts in an announcement, which a user may lack the right to read.
  Json try_get(const std::string& path, const Query& query = {});
  /// PUT or POST of an object; what came back.
  Json send(const std::string& method, const std::string& path, const Json& body);
  void remove(const std::string& path);
  /// Returns a header of the last answer, or "" if it had none of that name.
  std::string last_header(const char* name) const;
  /// Sends this line, such as "Name: value", with the next call only.
  void add_header(std::string line) { next_header_ = std::move(line); }
  void on_progress(Progress progress) { progress_ = std::move(progress); }
  /// Returns a remark for "not found" if the address has a path, which may be the cause, or "".
  std::string under_path() const;
  /// Throws the Failure that describes an unsuccessful answer.
  [[noreturn]] void fail(const std::string& method, const std::string& path,
                         const Answer& answer) const;

 private:
  struct Wire;

  const Target target_;
  std::unique_ptr<Wire> wire_;  // The first call makes it.
  Progress progress_;
  std::string next_header_;
};

/// Returns the URI with its password hidden, for use in an error text.
std::string without_password(const std::string& uri);
/// Returns whether the text seems to contain a JWT.
bool has_token(std::string_view text);
std::string encode(std::string_view part);
/// path("queues", vhost, name) is /api/queues/%2F/name.
template <class... Parts>
std::string path(std::string_view first, const Parts&... parts) {
  std::string out = "/api/" + std::string(first);
  ((out += "/" + encode(parts)), ...);
  return out;
}
std::string with_query(std::string path, const Query& query);

}  // namespace ctl
