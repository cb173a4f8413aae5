// Stores the records of the timeline (monitor/README.md "The timeline").
#include "broker/management/managers.h"
#include "broker/stored/definition_codec.h"
#include "tarrymq/broker/management/records.h"
#include "tarrymq/storage/copy_mark.h"
#include "tarrymq/storage/replication.h"
#include "tarrymq/storage/store.h"

namespace tarry {
namespace {

class RecordManager final : public RecordOperations {
 public:
  explicit RecordManager(Core& core) : core_(core) {}

  Records take_stored() override { return std::exchange(core_.stored_records, {}); }
  bool is_copy() override { return tarry::is_copy(core_.store); }
  bool has_room() override {
    constexpr int kWritesMax = 4;
    return *writes_ < kWritesMax && !core_.store.refuses_appends();
  }

  void write(const Records& changes, bool is_last) override {
    DefinitionBatch batch{.puts = {}, .erases = {}, .is_expendable = true};
    for (const auto& [name, value] : changes) {
      std::string key = definition::parameter_key(AuditPort::kRecordComponent, "", name);
      if (value.empty()) {
        batch.erases.push_back(std::move(key));
      } else {
        batch.puts.emplace_back(std::move(key),
                                definition::value_of(ParameterInfo{"", "", "", value}));
      }
    }
    // Clients and a stop wait for the core's writes. A single broker's store needs no such wait,
    // because it writes the rest when it closes.
    if (is_last && is_replicated(core_.store)) return core_.write(std::move(batch), {});
    ++*writes_;
    core_.definitions.write(std::move(batch), [writes = writes_] { --*writes; });
  }

 private:
  Core& core_;
  const std::shared_ptr<std::atomic<int>> writes_ = std::make_shared<std::atomic<int>>(0);
};

}  // namespace

std::shared_ptr<RecordOperations> make_record_manager(Core& core) {
  return std::make_shared<RecordManager>(core);
}

}  // namespace tarry
