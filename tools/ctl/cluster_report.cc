#include "ctl/cluster_report.h"

#include <algorithm>
#include <cstdlib>
#include <iostream>

#include "ctl/display_text.h"
#include "tarrymq/runtime/cluster_control.h"
#include "tarrymq/runtime/duration.h"

namespace ctl {
namespace {

bool comes_from_leader(const Json& status) { return status.value("role", "") == "leader"; }

bool lacks_link_to_leader(const Json& status, const Json& member) {
  return comes_from_leader(status) && member.value("name", "") != status.value("node", "") &&
         !member.value("connected", false);
}

std::string member_progress(const Json& status, const Json& member) {
  if (is_in_sync(status, member)) return "in sync";
  if (!member.value("running", false)) return "down";
  if (!comes_from_leader(status)) return "not in sync";
  if (lacks_link_to_leader(status, member)) return "not connected";
  const uint64_t copied = number_at(member, "copied_bytes"),
                 all = number_at(member, "bytes_to_copy");
  return copied < all ? "copying, " + in_units(copied) + " of " + in_units(all) : "catching up";
}

/// Returns "" unless the member's clock is far enough from the leader's to need action.
std::string clock_remark(const Json& member) {
  const Json ahead = at_path(member, "clock_ahead_ms");
  const int64_t ahead_ms = ahead.is_number() ? ahead.get<int64_t>() : 0;
  if (std::abs(ahead_ms) < tarry::kClocksApartMs) return "";
  const auto seconds = static_cast<uint64_t>(std::abs(ahead_ms) + 500) / 1000;
  return ", clock " + tarry::rough_duration_text(seconds * 1000) +
         (ahead_ms > 0 ? " ahead" : " behind");
}

Json member_row(const Json& status, const Json& member) {
  Json row = member;
  if (!member.value("running", false)) row["role"] = "-";
  row["in_sync"] = member.value("in_sync", false) ? "yes" : "no";
  if (const std::string commit = member.value("commit", ""); !commit.empty())
    row["version"] = member.value("version", "") + "+" + commit;
  row["state"] = member_state(status, member) + clock_remark(member);
  const bool lags = member.value("connected", false) && member.value("role", "") != "leader";
  row["lag"] = lags ? in_units(number_at(member, "lag_bytes")) + ", " +
                          tarry::rough_duration_text(number_at(member, "lag_ms"))
                    : "-";
  const uint64_t data_ms = number_at(member, "data_time_ms");
  row["data_at"] = data_ms == 0 ? Json("-") : Json(data_ms);
  if (!member.value("running", false)) row["data_epoch"] = "-";
  spell_out_times(row);
  return row;
}

Json etcd_member_row(const Json& member) {
  const Json up = at_path(member, "up");
  const std::string trouble = member.value("trouble", ""), state = up.is_null() ? "unknown"
                                                                   : up == true ? "up"
                                                                                : "down";
  const auto text = [&member](const char* field) {
    const std::string value = member.value(field, "");
    return value.empty() ? "-" : value;
  };
  const uint64_t size_bytes = number_at(member, "size_bytes");
  const char* role = member.value("leader", false)   ? "leader"
                     : member.value("voting", false) ? "voter"
                     : text("id") != "-"             ? "learner"
                                                     : "-";
  return Json{{"etcd_member", text("name")},
              {"id", text("id")},
              {"role", role},
              {"url", text("url")},
              {"version", text("version")},
              {"size", size_bytes == 0 ? "-" : in_units(size_bytes)},
              {"state", state + (trouble.empty() ? "" : " (" + trouble + ")")}};
}

void print_cluster_summary(const Json& status) {
  const auto line = [](const std::string& name, const std::string& value) {
    std::cout << name << std::string(13 - name.size(), ' ') << printable(value) << "\n";
  };
  const auto line_if_any = [line](const std::string& name, const std::string& value) {
    if (!value.empty()) line(name, value);
  };
  const Json members = at_path(status, "members");
  const auto in_set = std::count_if(members.begin(), members.end(),
                                    [](const Json& one) { return one.value("in_sync", false); });
  const std::string leader = status.value("leader", "");
  const std::string etcd_error = status.value("coordinator_error", "");
  line("Cluster", status.value("cluster", ""));
  if (!comes_from_leader(status)) line("As seen by", status.value("node", ""));
  line("Leader", leader.empty() ? "none" : leader);
  Json preferred = Json::array();
  for (const Json& member : members) {
    if (member.value("preferred", false)) preferred.push_back(member.value("name", ""));
  }
  const std::string preference = status.value("preference", "");
  line_if_any("Preferred", joined(preferred, ", ") + (preference.empty() ? "" : ". " + preference));
  line("Epoch", cell(at_path(status, "epoch")));
  line("Confirming", status.value("confirming", false) ? "yes" : "no");
  line_if_any("Problem", status.value("waiting_for", ""));
  line("In sync", std::to_string(in_set) + " of " + counted(members.size(), "node") + ", " +
                      cell(at_path(status, "min_in_sync")) + " needed");
  line("etcd", (status.value("coordinator_reachable", false) ? "reachable" : "not reachable") +
                   (etcd_error.empty() ? "" : ": " + etcd_error));
  line_if_any("etcd problem", status.value("etcd_problem", ""));
  line_if_any("etcd alarms", joined(at_path(status, "etcd_alarms"), ", "));
  const bool all_newer =
      !members.empty() && std::all_of(members.begin(), members.end(), [&](const Json& one) {
        return number_at(one, "format_max") > number_at(status, "format");
      });
  if (number_at(status, "format") == 0) return;
  line("Data format", cell(at_path(status, "format")) +
                          (all_newer ? "; cluster finish-upgrade would raise it" : ""));
}

}  // namespace

bool is_in_sync(const Json& status, const Json& member) {
  return member.value("in_sync", false) && member.value("running", false) &&
         !lacks_link_to_leader(status, member);
}

std::string member_state(const Json& status, const Json& member) {
  const std::string trouble = member.value("trouble", "");
  return member_progress(status, member) + (trouble.empty() ? "" : " (" + trouble + ")");
}

void print_cluster_status(const Session& session, const Json& status) {
  if (session.format() == Format::json) return print_object(status, Format::json);
  if (!status.value("clustered", false)) {
    std::cout << kSingleNodeText << "\n";
    return;
  }
  print_cluster_summary(status);
  std::cout << std::endl;
  Json rows = Json::array();
  for (const Json& member : at_path(status, "members")) rows.push_back(member_row(status, member));
  // Without a leader, the age of each node's data tells what a recovery would keep.
  std::vector<std::string> columns{"name", "role", "in_sync", "address", "version"};
  if (comes_from_leader(status))
    columns.insert(columns.end(), {"lag", "state"});
  else
    columns.insert(columns.end(), {"data_epoch", "data_at", "state"});
  print_rows(rows, columns, Format::table, !session.quiet);
  rows = Json::array();
  for (const Json& member : at_path(status, "etcd_members"))
    rows.push_back(etcd_member_row(member));
  if (rows.empty()) return;
  std::cout << std::endl;
  print_rows(rows, {"etcd_member", "id", "role", "url", "version", "size", "state"}, Format::table,
             !session.quiet);
}

}  // namespace ctl
