#include "broker/definitions/definitions.h"
#include "broker/management/managers.h"
#include "tarrymq/broker/management/definitions.h"

namespace tarry {
namespace {

class DefinitionManager final : public DefinitionOperations {
 public:
  DefinitionManager(Core& core, const Management& broker) : core_(core), broker_(broker) {}

  Result<std::string, PeerError> export_json(const std::string& vhost) override {
    return export_definitions(core_, broker_, vhost);
  }

  void import_json(const std::string& vhost, std::string text, Answer<ImportReport> answer,
                   const std::optional<std::string>& owner,
                   std::function<void(uint64_t)> removed) override {
    auto definitions = read(vhost, text, owner);
    if (!definitions) return answer(definitions.error());
    (*definitions)->tell_removed = std::move(removed);
    apply_definitions(core_, broker_, std::move(*definitions), std::move(answer));
  }

  Result<ImportPreview, PeerError> dry_run(const std::string& vhost, const std::string& text,
                                           const std::optional<std::string>& owner) override {
    auto definitions = read(vhost, text, owner);
    if (!definitions) return definitions.error();
    return dry_run_definitions(core_, std::move(*definitions));
  }

 private:
  static Result<std::shared_ptr<Definitions>, PeerError> read(
      const std::string& vhost, const std::string& text, const std::optional<std::string>& owner) {
    auto definitions = std::make_shared<Definitions>();
    if (auto parsed = parse_definitions(text, vhost, "", *definitions); !parsed)
      return bad_request(parsed.error());
    std::string unowned;
    const auto give = [&](std::string& named, const std::string& label) {
      if (!owner || !named.empty()) return;
      named = *owner;
      if (named.empty()) unowned = label;
    };
    for (auto& one : definitions->links) {
      if (one.value.link) give(one.value.link->owner, one.label);
    }
    for (auto& one : definitions->schedules) give(one.value.owner, one.label);
    if (unowned.empty()) return definitions;
    return PeerError::access_refused("nothing was imported, because " + unowned +
                                     " has no tarry_owner: " + kTokenOwnsNothing);
  }

  Core& core_;
  const Management& broker_;
};

}  // namespace

std::shared_ptr<DefinitionOperations> make_definition_manager(Core& core,
                                                              const Management& broker) {
  return std::make_shared<DefinitionManager>(core, broker);
}

}  // namespace tarry
