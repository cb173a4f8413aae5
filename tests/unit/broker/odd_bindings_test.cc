#include <nlohmann/json.hpp>
#include <random>
#include <set>

#include "broker/stored/definition_codec.h"
#include "support/odd_tables.h"
#include "tarrymq/broker/json_values.h"
#include "tarrymq/broker/management/definitions.h"
#include "tarrymq/broker/management/exchanges.h"
#include "unit/broker/broker_fixture.h"

namespace tarry {
namespace {

class OddBindings : public BrokerTest {
 protected:
  void declare_type(const char* type) {
    ExchangeDeclare declared = exchange(type, type);
    declared.arguments.set("x-delayed-type", FieldValue::text("headers"));
    ASSERT_TRUE(declare_exchange(declared));
  }
  std::set<std::string> listed() {
    std::set<std::string> out;
    for (const BindingInfo& b : management().exchanges->bindings({})) {
      if (b.source.empty()) continue;
      EXPECT_TRUE(out.insert(b.source + " " + b.destination + " " + b.properties_key).second);
    }
    return out;
  }
  /// Binds, unbinds or deletes something, and does the same to `expected_`.
  void take_random_step() {
    const auto pick = [this](const auto& from) { return from[random_() % from.size()]; };
    const bool to_queue = random_() % 2 == 0;
    BindingSpec spec{pick(kDeclarableTypes), to_queue ? "q" : pick(kDeclarableTypes),
                     pick(kOddBindingKeys), to_queue, pick(odd_tables())};
    const auto step = random_() % 40;
    if (step % 2 == 0 && !expected_.empty()) spec = pick(expected_);
    const auto same = [&spec](const BindingSpec& b) {
      return b.source == spec.source && b.destination == spec.destination &&
             b.routing_key == spec.routing_key && b.arguments.equivalent(spec.arguments);
    };
    if (step == 0) {
      ASSERT_TRUE(delete_queue("q"));
      std::erase_if(expected_, [](const BindingSpec& b) { return b.destination_is_queue; });
      ASSERT_TRUE(declare(queue("q")));
    } else if (step < 3) {
      ASSERT_TRUE(delete_exchange(spec.source));
      std::erase_if(expected_, [&spec](const BindingSpec& b) {
        return b.source == spec.source || b.destination == spec.source;
      });
      declare_type(spec.source.c_str());
    } else if (step < 7) {
      ASSERT_TRUE(publish(spec.source, spec.routing_key, "m", spec.arguments));
    } else if (step < 14) {
      ASSERT_TRUE(unbind(spec));
      ASSERT_LE(std::erase_if(expected_, same), 1u);
    } else if (bind(spec) && std::ranges::none_of(expected_, same)) {
      expected_.push_back(spec);
    }
  }

  std::mt19937 random_{1};
  std::vector<BindingSpec> expected_;
};

TEST(OddTables, EquivalenceIsReflexiveSymmetricAndTransitive) {
  for (const FieldTable& a : odd_tables()) {
    ASSERT_TRUE(a.equivalent(*FieldTable::decode(as_bytes(a.encode()))));
    for (const FieldTable& b : odd_tables()) {
      if (!a.equivalent(b)) continue;
      for (const FieldTable& c : odd_tables()) ASSERT_EQ(a.equivalent(c), c.equivalent(b));
    }
  }
}

TEST(OddTables, JsonShowsTheEntryThatCountsWhenANameRepeats) {
  EXPECT_EQ(to_json(arguments({{"a", FieldValue::int32(1)}, {"a", FieldValue::int32(2)}})).dump(),
            R"({"a":1})");
}

TEST_F(OddBindings, EveryExchangeTypeBindsUnbindsAndDeletesThem) {
  ASSERT_TRUE(declare(queue("q")));
  for (const char* type : kDeclarableTypes) declare_type(type);
  for (int round = 0; round < 3; ++round) {
    for (int step = 0; step < 400; ++step) {
      ASSERT_NO_FATAL_FAILURE(take_random_step());
      ASSERT_EQ(listed().size(), expected_.size()) << "round " << round << ", step " << step;
    }
    EXPECT_TRUE(nlohmann::json::accept(*management().definitions->export_json("")));
    const auto before = listed();
    ASSERT_NO_FATAL_FAILURE(restart());
    ASSERT_EQ(listed(), before);
  }
}

TEST_F(OddBindings, ABindingThatWasStoredTwiceStaysUnbound) {
  ASSERT_TRUE(declare(queue("q")));
  BindingSpec spec{"amq.headers", "q", "", true, {}};
  spec.arguments.set("a", {'d', std::numeric_limits<double>::quiet_NaN()});
  ASSERT_TRUE(bind(spec));
  spec.arguments.set("a", {'f', std::numeric_limits<float>::quiet_NaN()});
  DefinitionBatch second;
  second.puts.emplace_back(
      definition::binding_key("/", spec.source, Destination::to_queue(QueueId{1}, "q"), "",
                              spec.arguments),
      definition::value_of(spec));
  store_->definitions().write_and_wait(std::move(second));
  restart();
  EXPECT_EQ(listed().size(), 1u);
  ASSERT_TRUE(publish("amq.headers", "", "number", arguments({{"a", FieldValue::int32(0)}})));
  ASSERT_TRUE(publish("amq.headers", "", "NaN", spec.arguments));
  EXPECT_EQ(need("q").body, "NaN");
  ASSERT_TRUE(unbind(spec));
  restart();
  EXPECT_TRUE(listed().empty());
}

}  // namespace
}  // namespace tarry
