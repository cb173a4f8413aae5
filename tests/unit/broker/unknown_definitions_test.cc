// Definitions that a later version might write.
#include "broker/stored/definition_codec.h"
#include "unit/broker/broker_fixture.h"

namespace tarry {
namespace {

std::string stored_with(std::initializer_list<std::pair<std::string, FieldValue>> fields) {
  return definition::kVersion + FieldTable{fields}.encode();
}

void expect_not_decoded(const std::string& key, const std::string& value, const char* words) {
  const auto decoded = definition::decode(key, value);
  ASSERT_FALSE(decoded) << words;
  EXPECT_PRED_FORMAT2(testing::IsSubstring, words, decoded.error());
  EXPECT_PRED_FORMAT2(testing::IsSubstring, "reads format version 1", decoded.error());
}

TEST(DefinitionSchema, EveryKindRefusesAnUnknownField) {
  using namespace definition;
  for (const std::string& key :
       {vhost_key("v"), user_key("u"), permission_key("v", "u"),
        topic_permission_key("v", "u", "x"), exchange_key("v", "x"), queue_key("v", "q"),
        binding_key("v", "x", {}, "k", {}), policy_key("v", "p", false), policy_key("v", "p", true),
        parameter_key("c", "v", "p"), tombstone_key(QueueId{7}), redrive_key(7)}) {
    EXPECT_TRUE(definition::decode(key, stored_with({})));
    expect_not_decoded(key, stored_with({{"new", FieldValue::int64(1)}}), "unknown field 'new'");
  }
}

TEST(DefinitionSchema, NestedFieldsTypesValuesVersionsAndKeysAreChecked) {
  const std::string key = definition::queue_key("v", "q"), user = definition::user_key("u");
  const FieldValue one = FieldValue::int64(1), nested = FieldValue::table({{{"new", one}}});
  EXPECT_TRUE(definition::decode(key, stored_with({{"arguments", nested}})));
  expect_not_decoded(key, stored_with({{"retry_override", nested}}), "'retry_override.new'");
  expect_not_decoded(user, stored_with({{"limits", nested}}), "'limits.new'");
  expect_not_decoded(user, stored_with({{"tags", FieldValue::array({one})}}), "field 'tags'");
  expect_not_decoded(key, stored_with({{"id", FieldValue::text("1")}}), "field 'id'");
  expect_not_decoded(key, stored_with({{"id", one}, {"id", one}}), "'id' twice");
  expect_not_decoded(definition::redrive_key(1),
                     stored_with({{"state", FieldValue::text("paused")}}), "value 'paused'");
  expect_not_decoded(key, "\x02", "queue 'v' 'q' has format version 2");
  expect_not_decoded(key, "", "cannot be decoded");
  expect_not_decoded("stream" + key.substr(5), stored_with({}), "'stream v q' has an unknown kind");
  expect_not_decoded("tombstone" + user.substr(4), stored_with({}), "not a queue id");
}

using UnknownDefinitions = BrokerTest;

TEST_F(UnknownDefinitions, RefuseEveryStart) {
  store_->definitions().write_and_wait(
      {{{definition::vhost_key("v"), stored_with({{"new", FieldValue::int64(1)}})}}, {}});
  stop();
  for (int attempt = 0; attempt < 2; ++attempt) {
    const std::string why = try_start();
    EXPECT_PRED_FORMAT2(testing::IsSubstring,
                        "/definitions-and-index: the vhost 'v' has the unknown field 'new'", why);
    if (broker_) end();
  }
}

}  // namespace
}  // namespace tarry
