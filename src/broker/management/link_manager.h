#pragma once

#include <memory>
#include <mutex>
#include <optional>

#include "broker/core.h"
#include "tarrymq/broker/management/links.h"
#include "tarrymq/links/links.h"
#include "tarrymq/runtime/time_of_day.h"

namespace tarry {

/// Connects the links to the broker. Their thread exists only once there is a link to run.
class LinkManager final : public LinkOperations, private LinkHost {
 public:
  explicit LinkManager(Core& core) : core_(core) {}

  // Broker describes these three.
  void start(LinkOptions options);
  void begin_stop(int64_t patience_ms);
  void await_stop();
  /// A parameter of a link has changed.
  void wake();
  /// The tags or the permissions of a user have changed.
  void rights_changed();
  /// Pauses all links and schedules, because the data is a copy. Call it before start().
  void hold_all();

  std::vector<LinkStatus> list(const Scope& scope) override;
  bool restart(LinkStatus::Kind kind, const std::string& vhost, const std::string& name) override;
  void set_paused(std::string vhost, std::string shovel, bool paused, Answer<void> answer) override;
  std::string held_warning(const Scope& scope) override;
  void resume_held(std::string vhost, Answer<uint64_t> answer) override;
  std::optional<ParameterInfo> find_shovel(const std::string& vhost, const std::string& name,
                                           const std::optional<std::string>& reader) override;

 private:
  uint64_t broker_ms() override;
  uint64_t link_changes() override;
  std::vector<WantedLink> wanted_links() override;
  void save_shovel(const WantedLink& shovel, Task stored) override;
  void remove_shovel(const WantedLink& shovel) override;
  bool keeps_dead_letters(const std::string& vhost, const std::string& queue) override;
  std::shared_ptr<QueueHandle> find_queue(const std::string& vhost,
                                          const std::string& name) override;

  Links* running();
  // The caller of these two holds the registry's lock.
  /// Counts the links and schedules that it changes, without those that an operator has paused.
  uint64_t set_held(const std::string& vhost, bool held, DefinitionBatch& batch);
  ParameterInfo* shovel_parameter(const std::string& vhost, const std::string& name);

  Core& core_;
  TimeOfDayMeter day_;
  std::mutex mutex_;                    // guards the next two
  std::optional<LinkOptions> options_;  // between the start and the stop
  std::unique_ptr<Links> links_;
};

}  // namespace tarry
