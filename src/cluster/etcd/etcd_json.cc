#include "cluster/etcd/etcd_json.h"

#include <algorithm>
#include <charconv>
#include <nlohmann/json.hpp>

#include "tarrymq/io/texts.h"
#include "tarrymq/runtime/text.h"

namespace tarry::transport {
namespace {

using EtcdJson = nlohmann::json;

EtcdJson parse_etcd_json(std::string_view text) { return EtcdJson::parse(text, nullptr, false); }

std::string etcd_json_text(const EtcdJson& value) {
  return value.dump(-1, ' ', false, EtcdJson::error_handler_t::replace);
}

// The gateway leaves out every field that is false, 0 or empty.

const EtcdJson& etcd_field(const EtcdJson& object, const char* name) {
  static const EtcdJson kMissingField;
  const auto found = object.find(name);
  return found == object.end() ? kMissingField : *found;
}

std::string etcd_string(const EtcdJson& object, const char* name) {
  const EtcdJson& value = etcd_field(object, name);
  return value.is_string() ? value.get<std::string>() : std::string();
}

std::vector<std::string> etcd_strings(const EtcdJson& object, const char* name) {
  std::vector<std::string> texts;
  for (const EtcdJson& value : etcd_field(object, name)) {
    if (value.is_string()) texts.push_back(peer_text(value.get<std::string>()));
  }
  return texts;
}

int64_t etcd_number(const EtcdJson& object, const char* name) {
  if (const EtcdJson& value = etcd_field(object, name); value.is_number_integer())
    return value.get<int64_t>();
  const std::string digits = etcd_string(object, name);
  int64_t number = 0;
  std::from_chars(digits.data(), digits.data() + digits.size(), number);
  return number;
}

bool etcd_flag(const EtcdJson& object, const char* name) {
  const EtcdJson& value = etcd_field(object, name);
  return value.is_boolean() && value.get<bool>();
}

EtcdJson etcd_key_range(const std::string& prefix) {
  std::string end = prefix;
  ++end.back();
  return {{"key", base64_encode(prefix)}, {"range_end", base64_encode(end)}};
}

/// Returns an id in hexadecimal, as etcdctl shows it, or "".
std::string etcd_id(const EtcdJson& object, const char* name) {
  const std::string digits = etcd_string(object, name);
  uint64_t id = 0;
  std::from_chars(digits.data(), digits.data() + digits.size(), id);
  char hex[16];
  return {hex, id == 0 ? hex : std::to_chars(hex, hex + sizeof hex, id, 16).ptr};
}

std::optional<Coordinator::Snapshot> etcd_snapshot_of(const EtcdJson& answer, const EtcdJson& range,
                                                      const std::string& prefix) {
  Coordinator::Snapshot snapshot;
  snapshot.revision = etcd_number(etcd_field(answer, "header"), "revision");
  if (snapshot.revision <= 0 || !range.is_object()) return std::nullopt;
  for (const EtcdJson& pair : etcd_field(range, "kvs")) {
    const auto key = base64_decode(etcd_string(pair, "key"));
    auto value = base64_decode(etcd_string(pair, "value"));
    if (!key || !value || !key->starts_with(prefix)) return std::nullopt;
    snapshot.entries[key->substr(prefix.size())] = {
        std::move(*value), etcd_number(pair, "mod_revision"), etcd_number(pair, "lease")};
  }
  return snapshot;
}

}  // namespace

// Some versions of etcd give these errors the code "unknown", so their texts count too.
bool EtcdError::needs_login() const {
  return code == Code::unauthenticated || says("invalid auth token") ||
         says("user name is empty") || says("revision of auth store is old") ||
         says("revision in header is old");
}

// From etcd 3.6 on, these have the code of a refusal.
bool EtcdError::needs_other_member() const {
  return says("not supported for learner") || says("not capable");
}

bool EtcdError::is_refusal() const {
  if (needs_other_member()) return false;
  return code == Code::invalid_argument || code == Code::permission_denied ||
         code == Code::failed_precondition || needs_login() || says("permission denied") ||
         says("lease TTL");
}

std::optional<EtcdError> etcd_error_in(std::string_view answer) {
  constexpr int64_t kLastGrpcCode = 16;
  const EtcdJson whole = parse_etcd_json(answer);
  const EtcdJson& error = etcd_field(whole, "error").is_object() ? whole.at("error") : whole;
  const int64_t code = std::max(etcd_number(error, "code"), etcd_number(error, "grpc_code"));
  if (code <= 0 || code > kLastGrpcCode) return std::nullopt;
  const std::string message = etcd_string(error, "message");
  return EtcdError{static_cast<EtcdError::Code>(code),
                   peer_text(message.empty() ? etcd_string(error, "error") : message)};
}

std::string etcd_cluster_id_in(std::string_view answer) {
  const EtcdJson whole = parse_etcd_json(answer);
  const EtcdJson& result = whole.contains("result") ? whole.at("result") : whole;
  return etcd_id(etcd_field(result, "header"), "cluster_id");
}

std::string etcd_login_request(const std::string& user, const std::string& password) {
  return etcd_json_text({{"name", user}, {"password", password}});
}

std::optional<std::string> etcd_token_in(std::string_view answer) {
  std::string token = etcd_string(parse_etcd_json(answer), "token");
  const auto fits_in_header = [](char c) { return c > ' ' && c <= '~'; };
  if (token.empty() || !std::all_of(token.begin(), token.end(), fits_in_header))
    return std::nullopt;
  return token;
}

std::string etcd_range_request(const std::string& prefix) {
  return etcd_json_text(etcd_key_range(prefix));
}

std::optional<Coordinator::Snapshot> etcd_snapshot_in(std::string_view answer,
                                                      const std::string& prefix) {
  const EtcdJson range = parse_etcd_json(answer);
  return etcd_snapshot_of(range, range, prefix);
}

std::string etcd_transaction_request(const Coordinator::Transaction& transaction,
                                     const std::string& prefix) {
  EtcdJson compare = EtcdJson::array(), success = EtcdJson::array(), read;
  for (const auto& [key, revision] : transaction.expected) {
    compare.push_back({{"key", base64_encode(prefix + key)},
                       {"target", "MOD"},
                       {"result", "EQUAL"},
                       {"mod_revision", std::to_string(revision)}});
  }
  for (const auto& put : transaction.puts) {
    success.emplace_back()["request_put"] = {{"key", base64_encode(prefix + put.key)},
                                             {"value", base64_encode(put.value)},
                                             {"lease", std::to_string(put.lease)}};
  }
  for (const std::string& key : transaction.erases)
    success.emplace_back()["request_delete_range"]["key"] = base64_encode(prefix + key);
  read["request_range"] = etcd_key_range(prefix);
  success.push_back(read);
  return etcd_json_text(
      {{"compare", compare}, {"success", success}, {"failure", EtcdJson::array({read})}});
}

std::optional<Coordinator::Outcome> etcd_outcome_in(std::string_view answer,
                                                    const std::string& prefix) {
  const EtcdJson whole = parse_etcd_json(answer);
  const EtcdJson& responses = etcd_field(whole, "responses");
  if (!responses.is_array() || responses.empty()) return std::nullopt;
  auto after = etcd_snapshot_of(whole, etcd_field(responses.back(), "response_range"), prefix);
  if (!after) return std::nullopt;
  return Coordinator::Outcome{etcd_flag(whole, "succeeded"), std::move(*after)};
}

std::string etcd_grant_request(int64_t seconds) {
  return R"({"TTL":")" + std::to_string(seconds) + R"("})";
}

std::string etcd_lease_request(int64_t lease) {
  return R"({"ID":")" + std::to_string(lease) + R"("})";
}

std::optional<Coordinator::Lease> etcd_lease_in(std::string_view answer) {
  const EtcdJson whole = parse_etcd_json(answer);
  const EtcdJson& lease = whole.contains("result") ? whole.at("result") : whole;
  if (!etcd_field(lease, "header").is_object()) return std::nullopt;
  return Coordinator::Lease{etcd_number(lease, "ID"),
                            std::max<int64_t>(etcd_number(lease, "TTL"), 0)};
}

std::optional<EtcdMemberStatus> etcd_status_in(std::string_view answer) {
  const EtcdJson whole = parse_etcd_json(answer);
  EtcdMemberStatus status;
  status.id = etcd_id(etcd_field(whole, "header"), "member_id");
  if (status.id.empty()) return std::nullopt;
  status.version = peer_text(etcd_string(whole, "version"));
  status.leader = etcd_id(whole, "leader") == status.id;
  status.learner = etcd_flag(whole, "isLearner");
  status.size_bytes = static_cast<uint64_t>(std::max<int64_t>(etcd_number(whole, "dbSize"), 0));
  // An alarm reads "memberID:123 alarm:NOSPACE ".
  constexpr std::string_view kBeforeAlarm = "alarm:";
  for (const std::string& error : etcd_strings(whole, "errors")) {
    if (const size_t at = error.find(kBeforeAlarm); at != std::string::npos) {
      const std::string rest = error.substr(at + kBeforeAlarm.size());
      status.alarms.push_back(rest.substr(0, rest.find(' ')));
    }
  }
  return status;
}

std::vector<EtcdListedMember> etcd_members_in(std::string_view answer) {
  const EtcdJson whole = parse_etcd_json(answer);
  std::vector<EtcdListedMember> members;
  for (const EtcdJson& member : etcd_field(whole, "members")) {
    members.push_back({etcd_id(member, "ID"), peer_text(etcd_string(member, "name")),
                       etcd_strings(member, "clientURLs"), etcd_flag(member, "isLearner"),
                       etcd_strings(member, "peerURLs")});
  }
  return members;
}

std::string etcd_watch_request(const std::string& prefix) {
  return R"({"create_request":)" + etcd_range_request(prefix) + "}";
}

bool etcd_watch_continues(std::string_view line) {
  const EtcdJson whole = parse_etcd_json(line);
  const EtcdJson& result = etcd_field(whole, "result");
  return result.is_object() && !etcd_flag(result, "canceled");
}

Result<std::string, EtcdError> etcd_result_of(Result<HttpClient::Answer, std::string> answer) {
  if (!answer) return EtcdError{EtcdError::Code::no_answer, answer.error()};
  if (auto error = etcd_error_in(answer->body)) return std::move(*error);
  if (answer->status == 200) return std::move(answer->body);
  const std::string first_line = answer->body.substr(0, answer->body.find_first_of("\r\n"));
  const char* advice =
      first_line.starts_with("CommonName")
          ? "while etcd's authentication is on, etcd_cert_file must have no common name (CN)"
          : "the URL must be a client URL of etcd 3.4 or later, and if etcd has a configuration "
            "file, that must say enable-grpc-gateway: true";
  return EtcdError{EtcdError::Code::no_answer, "HTTP status " + std::to_string(answer->status) +
                                                   " (" + peer_text(first_line) + "); " + advice};
}

HttpClient::Post etcd_post(std::string path, const std::string& token, std::string body) {
  // With the second header, a member that has no leader says so at once, and ends its watches.
  std::string headers = "Content-Type: application/json\r\nGrpc-Metadata-Hasleader: true\r\n";
  if (!token.empty()) headers += "Authorization: " + token + "\r\n";
  return {std::move(path), std::move(headers), std::move(body), {}, {}};
}

}  // namespace tarry::transport
