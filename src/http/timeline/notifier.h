#pragma once

#include <functional>
#include <memory>
#include <set>
#include <string>

#include "http/timeline/incident_book.h"

namespace tarry::http {

/// Publishes the beginnings and ends of incidents, one at a time and at least once. The incidents
/// themselves note what was published, so there is no queue of notifications that could grow. Only
/// the recorder's thread may use it.
class Notifier {
 public:
  /// `later` leads back to that thread, and `told` runs there after some news was published.
  Notifier(Context& context, IncidentBook& book, const HttpSettings& settings, Responder later,
           std::function<void()> told);
  void publish_news();

 private:
  void publish_after(uint64_t id);
  void report(const std::string& problem);

  Context& context_;
  IncidentBook& book_;
  const std::string vhost_, exchange_;
  const Responder later_;
  const std::function<void()> told_;
  /// The queues that notifications have been routed to. Only the publish under way uses them.
  const std::shared_ptr<std::set<std::string>> carriers_ =
      std::make_shared<std::set<std::string>>();
  bool is_publishing_ = false;
};

}  // namespace tarry::http
