#pragma once

#include <functional>
#include <memory>
#include <set>
#include <string>

#include "tarrymq/monitor/monitor.h"

namespace tarry::monitor {

/// Publishes the beginnings and ends of incidents, one at a time and at least once. The incidents
/// themselves note what was published, so there is no queue of notifications that could grow. Only
/// the recorder's thread may use it.
class Notifier {
 public:
  /// `later` leads back to that thread, and `told` runs there after some news was published.
  Notifier(Monitor& monitor, Later later, std::function<void()> told);
  void publish_news();

 private:
  void publish_after(uint64_t id);
  void report(const std::string& problem);

  Monitor& monitor_;
  IncidentBook& book_;
  const std::string vhost_, exchange_;
  const Later later_;
  const std::function<void()> told_;
  /// The queues that notifications have been routed to. Only the publish under way uses them.
  const std::shared_ptr<std::set<std::string>> carriers_ =
      std::make_shared<std::set<std::string>>();
  bool is_publishing_ = false;
};

}  // namespace tarry::monitor
