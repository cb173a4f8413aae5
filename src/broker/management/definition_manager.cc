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

  void import_json(const std::string& vhost, std::string text,
                   Answer<ImportReport> answer) override {
    auto definitions = std::make_shared<Definitions>();
    if (auto parsed = parse_definitions(text, vhost, "", *definitions); !parsed)
      return answer(bad_request(parsed.error()));
    apply_definitions(core_, broker_, std::move(definitions), std::move(answer));
  }

 private:
  Core& core_;
  const Management& broker_;
};

}  // namespace

std::shared_ptr<DefinitionOperations> make_definition_manager(Core& core,
                                                              const Management& broker) {
  return std::make_shared<DefinitionManager>(core, broker);
}

}  // namespace tarry
