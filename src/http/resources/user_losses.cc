#include "http/resources/user_losses.h"

#include "tarrymq/broker/management/connections.h"
#include "tarrymq/broker/management/parameters.h"
#include "tarrymq/broker/management/schedules.h"
#include "tarrymq/runtime/text.h"

namespace tarry::http {

bool is_by_user(const Request& request, const std::string& user) {
  return !request.caller.token && request.caller.user == user;
}

std::string first_few(const std::vector<std::string>& names) {
  constexpr size_t kNamesMax = 10;
  std::string text;
  for (size_t i = 0; i < std::min(names.size(), kNamesMax); ++i) add_listed(text, names[i]);
  if (names.size() > kNamesMax) text += " and " + counted(names.size() - kNamesMax, "more", "more");
  return text;
}

void report_connections(Context& context, const std::string& user, const std::string& vhost,
                        Report& report) {
  const size_t count = context.broker.connections->list({vhost, user}).size();
  if (count == 0) return;
  report.warnings.push_back(counted(count, "connection", "connections") + " of user '" + user +
                            "' will be closed.");
}

void report_owned(Context& context, const std::string& user, const std::string& vhost,
                  const char* fate, Report& report) {
  std::vector<std::string> owned;
  const auto add = [&](const std::string& kind, const std::string& name, const std::string& in) {
    if (vhost.empty() || vhost == in)
      owned.push_back("the " + kind + " '" + name + "' in vhost '" + in + "'");
  };
  for (const ParameterInfo& one : context.broker.parameters->list()) {
    if (one.link && one.link->owner == user) add(one.component, one.name, one.vhost);
  }
  for (const ScheduleInfo& one : context.broker.schedules->list({vhost}, 0)) {
    if (one.state.owner == user) add("schedule", one.spec->name, one.spec->vhost);
  }
  if (owned.empty()) return;
  report.warnings.push_back("What user '" + user + "' owns " + fate + ": " + first_few(owned) +
                            ". To keep them running, declare them again as another user.");
  report.facts[user] = std::move(owned);
}

}  // namespace tarry::http
