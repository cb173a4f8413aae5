#include "ctl/failures/clusters.h"

#include <algorithm>
#include <future>
#include <iostream>
#include <list>
#include <set>

#include "ctl/terminal.h"
#include "tarrymq/runtime/shell_word.h"

namespace ctl {
namespace {

constexpr const char* kNoAccessText =
    "the user may not read any vhost, so its messages are missing";

/// Even without permissions, the tag monitoring shows all vhosts, and administrator their
/// exchanges.
bool may_read_a_vhost(Client& client) {
  const Json user = client.try_get("/api/whoami"), tags = at_path(user, "tags");
  if (!is_by_token(user) && std::find(tags.begin(), tags.end(), "administrator") != tags.end())
    return client.try_get(path("users", text_at(user, "name"), "permissions")) != Json::array();
  const Json page =
      client.try_get("/api/exchanges", {{"columns", "name"}, {"page", "1"}, {"page_size", "1"}});
  return at_path(page, "items") != Json::array();
}

std::string uri_with_user(const Target& target) {
  return target.scheme + "://" + (target.user == Target().user ? "" : encode(target.user) + "@") +
         target.address();
}

}  // namespace

Clusters::Clusters(Session& session, const VhostFilter& vhosts)
    : session_(session), vhosts_(vhosts) {
  for (const Target& target : session.several) {
    Session one;
    one.target = target;
    one.format_word = session.format_word;
    one.quiet = session.quiet;
    places_.push_back({std::move(one)});
  }
}

void Clusters::Place::attempt(const std::function<void()>& work) {
  try {
    return work();
  } catch (const Failure& thrown) {
    failure = thrown;
  } catch (const Json::exception& error) {
    failure = {kExitRefused, std::string("unexpected response: ") + error.what()};
  }
  chosen = false;
}

/// Names do not tell clusters apart, because an import of definitions copies the name.
void Clusters::Place::identify(Client& client, const VhostFilter& vhosts) {
  if (id.empty() || lacks_access) lacks_access = !may_read_a_vhost(client);
  name = text_at(client.get("/api/cluster-name"), "name");
  id = client.last_header("X-Tarry-Cluster-Id");
  if (id.empty()) id = session.target.address();  // It is another product.
  chosen = !vhosts.name || has_vhost(client, *vhosts.name);
}

void Clusters::identify(int patience_s) {
  std::list<Client> clients;
  std::vector<std::future<void>> answers;
  for (Place& place : places_) {
    // To repeat a wrong password would use up the failed logins that the broker allows.
    if (place.failure && place.failure->code == kExitForbidden) continue;
    place.failure.reset();
    Target target = place.session.target;
    if (!session_.has_timeout) target.timeout_s = patience_s;
    Client& client = clients.emplace_back(std::move(target));
    answers.push_back(std::async(std::launch::async, [this, &place, &client] {
      place.attempt([&] { place.identify(client, vhosts_); });
    }));
  }
  for (auto& answer : answers) answer.get();
  std::set<std::string> ids;
  for (Place& place : places_) {
    place.chosen = place.chosen && ids.insert(place.id).second;
    const bool is_ambiguous = std::ranges::any_of(places_, [&](const Place& other) {
      return other.name == place.name && other.id != place.id;
    });
    place.session.cluster =
        place.name.empty() || is_ambiguous ? place.session.target.address() : place.name;
  }
}

void Clusters::each(const std::function<void(Session&)>& look) {
  if (!are_several()) return look(session_);
  for (Place& place : places_) {
    if (place.chosen) place.attempt([&] { look(place.session); });
  }
}

Json Clusters::failures() const {
  Json items = Json::array();
  for (const Place& place : places_) {
    if (!place.failure && !place.lacks_access) continue;
    Json item{{"kind", place.failure ? "no_answer" : "no_access"},
              {"level", "action"},
              {"text", place.failure ? place.failure->line : kNoAccessText},
              {"cluster", place.session.cluster},
              {"uri", uri_with_user(place.session.target)}};
    for (const char* key : {"vhost", "queue", "cause", "cause_id", "since"}) item[key] = nullptr;
    items.push_back(std::move(item));
  }
  return items;
}

void Clusters::finish() const {
  std::cout.flush();
  Json missing = Json::array();
  ExitCode code = kExitWell;
  for (const Place& place : places_) {
    if (place.lacks_access) place.session.warn(kNoAccessText);
    if (!place.failure) continue;
    std::cerr << "tarrymqctl: " << printable(place.session.about(place.failure->line)) << "\n";
    missing.push_back(place.session.target.address());
    if (code == kExitWell) code = place.failure->code;
  }
  if (code != kExitWell)
    throw Failure{code, "the result lacks the answer of " + joined(missing, " and ")};
  if (vhosts_.name && are_several() && std::ranges::none_of(places_, &Place::chosen))
    throw Failure{kExitNotFound, "no vhost '" + *vhosts_.name + "' in any of the clusters"};
}

void mark_rows(const Session& session, Json& rows) {
  if (session.cluster.empty()) return;
  for (Json& row : rows)
    row.update({{"cluster", session.cluster}, {"uri", uri_with_user(session.target)}});
}

void mark_messages(const Session& session, Json& messages) {
  if (session.cluster.empty()) return;
  mark_rows(session, messages);
  for (Json& message : messages) {
    if (message["id"].is_string()) message["id"] = text_at(message, "id") + "@" + session.cluster;
  }
}

Json plain_ids(Session& session, Json ids) {
  const std::string address = session.target.address();
  std::string name;
  for (Json& id : ids) {  // A single value iterates over itself.
    const std::string text = id.is_string() ? id.get<std::string>() : "";
    const size_t at = text.find('@');  // The name of a cluster may have another.
    if (at == std::string::npos) continue;
    const std::string label = text.substr(at + 1);
    if (at == 0 || label.empty())
      throw Failure{kExitUsage, "got '" + text + "', expected ID or ID@CLUSTER"};
    id = text.substr(0, at);
    if (label == address) continue;
    if (name.empty()) name = text_at(session.client().get("/api/cluster-name"), "name");
    if (label == name) continue;
    throw Failure{kExitUsage, "the id '" + text + "' belongs to '" + label + "', but this is '" +
                                  name + "' at " + address +
                                  "; nothing was changed, so choose its cluster with --uri"};
  }
  return ids;
}

std::string command_for(const Session& session) {
  const Target& target = session.target;
  return "tarrymqctl --uri " + tarry::shell_word(uri_with_user(target)) +
         (target.ca_file.empty() ? "" : tarry::shell_option(" --cacert", target.ca_file)) +
         (target.insecure ? " --insecure" : "");
}

void say_address(const Session& session) {
  if (session.cluster.empty()) return;
  const bool has_password = session.target.password != Target().password;
  session.say((has_password ? "to use its ids, add the password to " : "use its ids with ") +
              command_for(session));
}

}  // namespace ctl
