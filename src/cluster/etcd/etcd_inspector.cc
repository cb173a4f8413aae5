#include "cluster/etcd/etcd_inspector.h"

#include <algorithm>
#include <set>

#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/text.h"

namespace tarry::transport {
namespace {

void take_finding(EtcdMember& member, const EtcdFinding& finding) {
  member.url = finding.url;
  member.up = finding.trouble.empty();
  member.trouble = finding.trouble;
  if (!finding.status) return;
  member.id = finding.status->id;
  member.version = finding.status->version;
  member.leader = finding.status->leader;
  member.size_bytes = finding.status->size_bytes;
}

std::vector<EtcdMember> match_etcd_members(const std::vector<EtcdListedMember>& listed,
                                           std::vector<EtcdFinding> findings) {
  std::vector<EtcdMember> members;
  for (const EtcdListedMember& entry : listed) {
    EtcdMember& member = members.emplace_back();
    member.id = entry.id;
    member.name = entry.name;
    member.voting = !entry.learner;
    if (!entry.client_urls.empty()) member.url = entry.client_urls.front();
    std::erase_if(findings, [&](const EtcdFinding& finding) {
      const bool is_its = finding.status ? finding.status->id == entry.id
                                         : std::ranges::count(entry.client_urls, finding.url) != 0;
      if (is_its && member.up != true) take_finding(member, finding);
      return is_its;
    });
  }
  // A member that was not found may be behind a URL that fails, under another name.
  const bool url_fails = std::ranges::any_of(
      findings, [](const EtcdFinding& finding) { return !finding.trouble.empty(); });
  for (EtcdMember& member : members) {
    if (member.up.has_value()) continue;
    if (url_fails || member.url.empty()) member.up = false;
    member.trouble =
        member.url.empty() ? "it has never started" : "no URL in etcd_endpoints reaches it";
  }
  std::ranges::stable_sort(members, {}, &EtcdMember::name);
  for (const EtcdFinding& finding : findings) {
    take_finding(members.emplace_back(), finding);
    members.back().voting = listed.empty() && !(finding.status && finding.status->learner);
  }
  return members;
}

}  // namespace

EtcdHealth judge_etcd(const std::vector<EtcdListedMember>& listed,
                      std::vector<EtcdFinding> findings) {
  EtcdHealth health;
  std::set<std::string> alarms;
  for (const EtcdFinding& finding : findings) {
    if (!finding.status) continue;
    alarms.insert(finding.status->alarms.begin(), finding.status->alarms.end());
    health.size_bytes = std::max(health.size_bytes, finding.status->size_bytes);
  }
  health.alarms.assign(alarms.begin(), alarms.end());
  for (const EtcdListedMember& member : listed) {
    health.urls.insert(health.urls.end(), member.client_urls.begin(), member.client_urls.end());
    health.urls.insert(health.urls.end(), member.peer_urls.begin(), member.peer_urls.end());
  }
  health.members = match_etcd_members(listed, std::move(findings));

  const auto say = [&health](const std::string& sentence) {
    add_listed(health.problem, sentence, " ");
  };
  for (const std::string& alarm : alarms) {
    say((alarm == "NOSPACE" ? "etcd's database is full" : "etcd has raised the alarm " + alarm) +
        ", so the cluster can neither elect a leader nor change the nodes in sync.");
  }
  size_t voters = 0, working = 0;
  for (const EtcdMember& member : health.members) {
    voters += member.voting;
    working += member.voting && member.up != false;
    if (member.up != false) continue;
    say(member.id.empty()
            ? "No member of this etcd works at " + member.url + "."
            : "The etcd member " + (member.name.empty() ? member.id : member.name) + " is down.");
  }
  // Whoever runs a single member has chosen to do without a spare one.
  const size_t majority = voters / 2 + 1;
  const bool lacks_spare = voters > 1 && working <= majority;
  if (lacks_spare) {
    say(fmt::format("etcd needs {} of its {} members, so it {}.", majority, voters,
                    working < majority ? "cannot work" : "cannot lose another"));
  }
  health.critical = lacks_spare || !alarms.empty();
  return health;
}

void EtcdInspector::inspect(std::function<void(EtcdHealth)> done) {
  const int64_t timeout_ms = 3 * members_.options().patience_ms;
  done_ = std::move(done);
  deadline_.set(timeout_ms, [this] { finish(); });
  for (size_t member = 0; member < members_.count(); ++member) {
    findings_.push_back(
        {members_.url(member), fmt::format("no answer within {} ms", timeout_ms), {}});
    requests_.try_emplace(member, members_, member, status_question_,
                          [this, member](const auto& answer) { on_status(member, answer); });
  }
}

void EtcdInspector::on_status(size_t member, const Result<std::string, EtcdError>& answer) {
  EtcdFinding& finding = findings_[member];
  if (answer) {
    finding.status = etcd_status_in(*answer);
    finding.trouble = finding.status ? "" : "the answer does not come from etcd's JSON gateway";
  } else {
    // Some versions of etcd tell their status only to the role root.
    finding.trouble = answer.error().says("permission denied") ? "" : answer.error().text;
  }
  if (!finding.trouble.empty()) return end_request(member);
  requests_.erase(member);
  requests_.try_emplace(member, members_, member, list_question_, [this, member](const auto& list) {
    if (list) listed_ = etcd_members_in(*list);
    end_request(member);
  });
}

void EtcdInspector::end_request(size_t member) {
  requests_.erase(member);
  if (requests_.empty()) finish();
}

void EtcdInspector::finish() {
  deadline_.cancel();
  for (auto& [member, request] : requests_) request.note_silence();
  requests_.clear();
  std::exchange(done_, nullptr)(judge_etcd(listed_, std::exchange(findings_, {})));
}

}  // namespace tarry::transport
