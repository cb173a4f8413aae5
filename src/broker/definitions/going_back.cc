#include "tarrymq/broker/going_back.h"

#include <algorithm>
#include <map>

#include "broker/management/link_parameters.h"
#include "broker/stored/definition_codec.h"
#include "broker/stored/flow_format.h"
#include "broker/stored/formats.h"
#include "broker/stored/stored_arguments.h"
#include "broker/stored/stored_ttls.h"
#include "broker/wording.h"
#include "tarrymq/runtime/printable.h"
#include "tarrymq/runtime/version.h"
#include "tarrymq/runtime/whole_number.h"
#include "tarrymq/storage/trash_id.h"

namespace tarry {
namespace going_back {

using definition::Kind;
using definition::object_from;

constexpr uint32_t kOldestVersion = 4;
constexpr const char* kDeleteQueue =
    "Stop its publishers, retry or export what is in its trash, and let consumers empty it. Then "
    "delete it with delete_queue --if-empty --erase.";

std::optional<uint32_t> minor_number(std::string_view version) {
  if (!version.starts_with("0.")) return std::nullopt;
  version.remove_prefix(2);
  return whole_number<uint32_t>(version.substr(0, version.find('.')));
}

class Search {
 public:
  Search(uint32_t version, const DataSurvey& data, uint32_t cluster_format)
      : version_(version), data_(data), cluster_format_(cluster_format) {}

  Result<std::vector<std::string>, std::string> run() && {
    for (const auto& [key, value] : data_.definitions) {
      const auto decoded = definition::decode(key, value);
      if (!decoded) return decoded.error();
      if (auto read = visit(decoded->key, decoded->table); !read) return read.error();
    }
    visit_logs();
    if (first_version_of(cluster_format_) > version_) {
      lines_.push_back(
          "the cluster: it uses format " + std::to_string(cluster_format_) +
          ", which cannot be lowered. Remove all other obstacles, and then make a "
          "new cluster from the leader's data, as the manual's page on clustering says.");
    }
    return std::move(lines_);
  }

 private:
  bool is_unknown(const Feature& one) const {
    return std::max(first_version_of(one.format), one.later_version) > version_;
  }

  void note(const std::string& object, const Features& used, std::string_view remedy) {
    std::string unknown;
    for (const Feature& one : used) {
      if (is_unknown(one)) unknown.append(unknown.empty() ? "" : "; ").append(one.what);
    }
    if (unknown.empty()) return;
    std::string line = printable(object) + ": 0." + std::to_string(version_) + " does not know " +
                       unknown + ". " + std::string(remedy);
    // The definitions of one object, such as the exceptions of a queue, are neighbours.
    if (lines_.empty() || lines_.back() != line) lines_.push_back(std::move(line));
  }

  Result<void, std::string> visit(const definition::Parsed& key, const FieldTable& table) {
    const std::vector<std::string>& parts = key.parts;
    const auto object = [&parts](std::string_view kind) { return named(kind, parts[1], parts[0]); };
    switch (key.kind) {
      case Kind::vhost:
        note("vhost '" + parts[0] + "'", vhost_features(object_from<VhostInfo>(parts, table)),
             "Give it another default queue type.");
        break;
      case Kind::queue:
        return visit_queue(parts[0], object_from<definition::StoredQueue>(parts, table));
      case Kind::policy:
        note(object("policy"), policy_features(object_from<PolicyInfo>(parts, table)),
             "Set it again without its key for federation, or remove it with clear_policy.");
        break;
      case Kind::parameter:
        visit_link(object_from<ParameterInfo>(parts, table));
        visit_ttls(object_from<ParameterInfo>(parts, table));
        break;
      case Kind::redrive:
        return visit_redrive(parts[0], table);
      case Kind::retry_rule:
        note(object("retry rule"), rule_features(object_from<RetryRuleInfo>(parts, table)),
             "Stop the workers of its queues, remove it with retry_rule_clear, and set one without "
             "them.");
        break;
      case Kind::group_exception:
        note(object("queue"), {feature::kGroupExceptions}, "Remove each with group_clear.");
        break;
      case Kind::stream_place:  // The queues come earlier in the order of the keys.
        if (!queues_.contains(std::stoull(parts[0])))
          note("a deleted stream", {feature::kStreams}, "Restart this version once.");
        break;
      case Kind::schedule:
        note(object("schedule"), schedule_features(object_from<ScheduleSpec>(parts, table)),
             is_unknown(feature::kSchedules) ? "Remove it with schedule_clear."
                                             : "Set it again without them.");
        break;
      case Kind::schedule_state:
        if (object_from<ScheduleState>(parts, table).paused && !is_unknown(feature::kSchedules))
          note(object("schedule"), {feature::kSchedulePauses}, "Resume it, or remove it.");
        break;
      case Kind::trash:
        note(object("the trash of the deleted queue"), {feature::kTrashWithoutQueue},
             "Retry its messages, or export and drop them, with --state dropped and with --state "
             "discarded. Then wait a minute.");
        break;
      case Kind::tombstone:
        tombstones_.insert(std::stoull(parts[0]));
        break;
      case Kind::user:
      case Kind::permission:
      case Kind::topic_permission:
      case Kind::exchange:
      case Kind::binding:
      case Kind::operator_policy:
        break;
    }
    return {};
  }

  Result<void, std::string> visit_queue(const std::string& vhost, definition::StoredQueue stored) {
    const std::string& object = queues_[stored.id.value] = queue_named(stored.declare.name, vhost);
    QueueEntry entry;
    const auto checked = check_stored_queue(vhost, stored, entry);
    if (!checked) return checked.error().text;
    stored.declare.arguments = heeded_arguments(entry);
    Features used = queue_features(stored.declare, *checked);
    // The release that stored a list of sources without its mark takes it for one header.
    if (entry.has_older_arguments)
      std::erase_if(used,
                    [](const Feature& one) { return one.what == feature::kJobSettings.what; });
    note("the arguments of " + object, used,
         checked->identity.type == QueueType::stream
             ? "Let its readers finish, delete it with delete_queue, and restart this version once."
             : kDeleteQueue);
    note("the retry override of " + object, retry_features(stored.retry_override),
         "Set it again without them with retry_set, or remove it with retry_clear.");
    note("the flow override of " + object, flow_features(stored.flow_override),
         "Set it again without them with flow_set, or remove it with flow_clear.");
    if (stored.pause) note(object, {feature::kPauses}, "End it with resume_queue.");
    return {};
  }

  void visit_link(const ParameterInfo& parameter) {
    if (!parameter.link) return;
    const LinkRecord& record = *parameter.link;
    const std::string object = named(parameter.component, parameter.name, parameter.vhost);
    Features used = link_features(parameter);
    if (record.bookmark || !record.old_bindings.empty()) used.push_back(feature::kShovelPlaces);
    note(
        object, used,
        std::string("Let it move what it has, and delete it.") +
            (record.bookmark ? " If you declare it again, it begins at its x-stream-offset." : ""));
    if (record.held && !is_unknown(feature::kLinks))
      note(object, {feature::kHeldLinks},
           "Run resume_links, after pause_shovel if it must not run.");
  }

  void visit_ttls(const ParameterInfo& parameter) {
    if (parameter.component != StoredTtls::kComponent || !parameter.vhost.empty()) return;
    const auto queue = whole_number<uint64_t>(parameter.name);
    const auto ttls = StoredTtls::parse(parameter.value_json);
    if (queue && ttls && !ttls->earlier.empty()) with_earlier_ttls_.insert(*queue);
  }

  Result<void, std::string> visit_redrive(const std::string& id, const FieldTable& table) {
    const auto redrive = definition::redrive_from(id, table);
    if (!redrive) return redrive.error();
    const RedriveInfo& info = redrive->info;
    if (info.state != "running") return {};
    Features used = redrive_features(info.request);
    if (is_trash_id(redrive->queue)) {
      const bool is_dropped = trash_kind(redrive->queue) == TrashKind::dropped;
      used.push_back(is_dropped ? feature::kTrash : feature::kDiscarded);
    }
    note("redrive " + id + " of " + queue_named(info.queue, info.vhost), used,
         "Let it end, or cancel it with cancel_redrive.");
    return {};
  }

  /// An older release leaves a trash untouched. But as a leader it takes the id of a trash for that
  /// of the latest queue, and no later release opens the queues that follow.
  void visit_logs() {
    const bool may_lead = cluster_format_ != 0 || data_.is_copy;
    for (const uint64_t id : data_.logs) {
      const auto queue = queues_.find(owner_id(QueueId{id}).value);
      if (queue == queues_.end() || tombstones_.contains(id)) continue;
      if (!is_trash_id(QueueId{id}) && data_.discarding_logs.contains(id))
        note(queue->second, {feature::kDiscarded}, kDeleteQueue);
      if (with_earlier_ttls_.contains(id)) {
        note(queue->second, {feature::kEarlierTtls},
             "Let consumers empty it, or remove message-ttl from its policy.");
      }
      if (!is_trash_id(QueueId{id}) && data_.keeping_logs.contains(id))
        note(queue->second, {feature::kKeptBacklogs}, "Let consumers empty it.");
      if (is_trash_id(QueueId{id}) && may_lead)
        note(queue->second, {feature::kTrash},
             std::string(kDeleteQueue) + " A single broker does not need that.");
    }
  }

  const uint32_t version_;
  const DataSurvey& data_;
  const uint32_t cluster_format_;
  std::map<uint64_t, std::string> queues_;  // in words, by id
  std::set<uint64_t> tombstones_, with_earlier_ttls_;
  std::vector<std::string> lines_;
};

}  // namespace going_back

Result<std::vector<std::string>, std::string> obstacles_to_going_back(std::string_view version,
                                                                      const DataSurvey& data,
                                                                      uint32_t cluster_format) {
  using namespace going_back;
  const auto minor = minor_number(version);
  if (!minor || minor < kOldestVersion || minor > minor_number(kVersion)) {
    return "expected a version from 0." + std::to_string(kOldestVersion) + " to " + kVersion +
           ", got '" + printable(version) +
           "'; builds before 0.11 all print 0.1.0, and the manual's upgrade steps tell them apart";
  }
  return Search(*minor, data, cluster_format).run();
}

}  // namespace tarry
