// Random changes to exchanges of every type, compared with a plain list of bindings.
#include <gtest/gtest.h>

#include <algorithm>
#include <limits>
#include <map>
#include <set>

#include "routing/canonical_form.h"
#include "routing/routed_message.h"
#include "unit/amqp/amqp_support.h"
#include "unit/routing/routing_support.h"

namespace tarry::test {
namespace {

/// Values that are easy to confuse with each other.
const std::vector<FieldValue>& similar_values() {
  constexpr double kNan = std::numeric_limits<double>::quiet_NaN();
  const FieldValue one = FieldValue::int32(1), text = FieldValue::text("1");
  const FieldValue bytes{'x', std::string("1")};
  static const std::vector<FieldValue> values = {one,
                                                 text,
                                                 {'V', std::monostate{}},
                                                 {'b', int64_t{1}},
                                                 {'L', int64_t{1}},
                                                 bytes,
                                                 FieldValue::timestamp(1),
                                                 FieldValue::int64(-1),
                                                 {'L', int64_t{-1}},
                                                 {'T', int64_t{-1}},
                                                 {'f', 1.0F},
                                                 {'d', 1.0},
                                                 {'d', 0.0},
                                                 {'f', -0.0F},
                                                 {'d', kNan},
                                                 {'d', -kNan},
                                                 {'f', std::numeric_limits<float>::quiet_NaN()},
                                                 {'D', FieldDecimal{0, 1}},
                                                 {'D', FieldDecimal{2, 100}},
                                                 {'D', FieldDecimal{3, 0}},
                                                 {'D', FieldDecimal{0, 0}},
                                                 FieldValue::boolean(true),
                                                 FieldValue::boolean(false),
                                                 FieldValue::text(""),
                                                 FieldValue::array({}),
                                                 FieldValue::table({}),
                                                 FieldValue::array({one}),
                                                 FieldValue::array({FieldValue::int64(1)}),
                                                 FieldValue::array({text}),
                                                 FieldValue::array({bytes}),
                                                 FieldValue::array({FieldValue::array({}), one}),
                                                 FieldValue::array({FieldValue::array({one})}),
                                                 FieldValue::table({{{"a", one}, {"b", text}}}),
                                                 FieldValue::table({{{"b", text}, {"a", one}}}),
                                                 FieldValue::table({{{"a", one}, {"a", text}}}),
                                                 FieldValue::table({{{"a", text}, {"a", one}}})};
  return values;
}

TEST(CanonicalForm, IsEqualExactlyForEquivalentTables) {
  for (const FieldValue& a : similar_values()) {
    for (const FieldValue& b : similar_values()) {
      const FieldTable ab{{{"m", a}, {"n", b}}};
      for (const FieldTable& other :
           {FieldTable{{{"n", a}, {"m", b}}}, FieldTable{{{"n", b}, {"m", a}}},
            FieldTable{{{"m", a}, {"m", b}}}, FieldTable{{{"m", b}}}}) {
        ASSERT_EQ(canonical_form(ab) == canonical_form(other), ab.equivalent(other))
            << a.type << a.to_text() << " " << b.type << b.to_text();
      }
    }
  }
}

bool header_meets(const FieldValue* header, const FieldValue& wanted) {
  if (header == nullptr || wanted.type == 'V') return header != nullptr;
  if (std::holds_alternative<std::string>(wanted.value)) return header->value == wanted.value;
  if (wanted.type == 'T' && header->integer() >= 0) return header->value == wanted.value;
  return header->equivalent(wanted);
}

bool headers_meet(const FieldTable& headers, const FieldTable& arguments) {
  const FieldValue* match = arguments.find("x-match");
  const std::string mode = match ? *match->text() : "all";
  bool all = true, any = false;
  for (const auto& [name, value] : arguments.entries) {
    if (name == "x-match" || (name.starts_with("x-") && !mode.ends_with("-with-x"))) continue;
    const bool met = header_meets(headers.find(name), value);
    all = all && met;
    any = any || met;
  }
  return mode.starts_with("all") ? all : any;
}

std::string text_of_binding(const Binding& binding) {
  return binding.destination.name + "/" + binding.key + "/" + binding.arguments.encode();
}

std::multiset<std::string> texts_of_bindings(const std::vector<Binding>& bindings) {
  std::multiset<std::string> texts;
  for (const Binding& binding : bindings) texts.insert(text_of_binding(binding));
  return texts;
}

/// Applies each step to an exchange and to a list, and compares the answers.
class ExchangeModel {
 public:
  ExchangeModel(std::string type, uint32_t seed)
      : type_(std::move(type)), random_(seed), wide_(seed % 2 == 1), exchange_(make()) {}

  void step(bool growing) {
    const bool known = !model_.empty() && random_.below(growing ? 5 : 2) == 0;
    Binding binding =
        known ? model_[random_.below(static_cast<int>(model_.size()))] : some_binding();
    if (random_.below(2) == 0 && !binding.arguments.find("x-match")) {
      std::ranges::reverse(binding.arguments.entries);
    }
    check_lookups(binding);
    const auto& [to, key, arguments] = binding;
    const int what = random_.below(40);
    if (what == 0) {
      check_removal(&to);
    } else if (what == 1) {
      check_removal(nullptr);
    } else if (what < (growing ? 32 : 10)) {
      const bool is_new = find(binding) == model_.end();
      ASSERT_EQ(*exchange_->bind(to, key, arguments), is_new);
      if (is_new) model_.push_back(binding);
    } else {
      ASSERT_EQ(exchange_->unbind(to, key, arguments), forget(binding));
    }
    ASSERT_EQ(exchange_->binding_count(), model_.size());
    check_listing();
    check_match();
  }

 private:
  std::unique_ptr<Exchange> make() const {
    if (type_ != "x-delayed-message") return make_exchange(type_);
    return make_exchange(type_, "x", {{{"x-delayed-type", FieldValue::text("topic")}}});
  }

  std::string some_key() {
    constexpr const char* kWords[] = {"a", "b", "", "*", "#", "#"};
    std::string key = kWords[random_.below(6)];
    for (int n = random_.below(wide_ ? 5 : 2); n > 0; --n) (key += '.') += kWords[random_.below(6)];
    return key;
  }

  FieldTable some_table(int most) {
    FieldTable table;
    const auto& values = similar_values();
    for (int n = random_.below(most + 1); n > 0; --n) {
      const int name = random_.below(wide_ ? 30 : 4);
      const int value = random_.below(random_.below(2) ? 3 : static_cast<int>(values.size()));
      table.entries.emplace_back((name % 4 ? "h" : "x-") + std::to_string(name), values[value]);
    }
    return table;
  }

  Binding some_binding() {
    const int id = 1 + random_.below(wide_ ? 60 : 4);
    Binding binding{id % 4 ? queue(id) : Destination::to_exchange("e" + std::to_string(id)),
                    some_key(), some_table(type_ == "headers" ? 3 : 1)};
    if (type_ == "x-consistent-hash") binding.key = std::to_string(1 + random_.below(3));
    if (type_ == "x-local-random") binding.key.clear();
    constexpr const char* kModes[] = {"all", "any", "all-with-x", "any-with-x"};
    if (type_ == "headers" && random_.below(4) != 0) {
      binding.arguments.set("x-match", FieldValue::text(kModes[random_.below(4)]));
    }
    return binding;
  }

  std::vector<Binding>::iterator find(const Binding& wanted) {
    return std::ranges::find_if(model_, [&](const Binding& binding) {
      return binding.destination == wanted.destination && binding.key == wanted.key &&
             binding.arguments.equivalent(wanted.arguments);
    });
  }

  bool forget(const Binding& binding) {
    const auto at = find(binding);
    if (at == model_.end()) return false;
    unlisted_.erase(text_of_binding(*at));
    model_.erase(at);
    return true;
  }

  std::vector<Binding> bound_to(const Destination* to) const {
    std::vector<Binding> out;
    for (const Binding& binding : model_) {
      if (to == nullptr || binding.destination == *to) out.push_back(binding);
    }
    return out;
  }

  void check_lookups(const Binding& binding) {
    const Destination& to = binding.destination;
    const auto at = find(binding);
    const auto stored = exchange_->bound_arguments(to, binding.key, binding.arguments);
    ASSERT_EQ(stored.has_value(), at != model_.end());
    EXPECT_TRUE(!stored || stored->encode() == at->arguments.encode());
    EXPECT_EQ(exchange_->has_binding(to, binding.key, binding.arguments), at != model_.end());
    std::vector<Binding> expected = bound_to(&to);
    EXPECT_EQ(exchange_->has_bindings_to(to), !expected.empty());
    std::erase_if(expected, [&](const Binding& other) { return other.key != binding.key; });
    EXPECT_EQ(exchange_->has_bindings_to(to, binding.key), !expected.empty());
    EXPECT_EQ(texts_of_bindings(exchange_->bindings_to(to, binding.key)),
              texts_of_bindings(expected));
  }

  void check_removal(const Destination* to) {
    const auto most = static_cast<size_t>(random_.below(5));
    const auto removed = to ? exchange_->unbind_all(*to, most) : exchange_->unbind_any(most);
    EXPECT_EQ(removed.size(), std::min(most, bound_to(to).size()));
    for (const Binding& binding : removed) {
      EXPECT_TRUE(to == nullptr || binding.destination == *to);
      EXPECT_TRUE(forget(binding));
    }
  }

  /// Advances a listing by one slice, so that every listing sees changes.
  void check_listing() {
    if (cursor_.done) {
      cursor_ = {};
      listed_to_ = random_.below(2) ? std::optional(some_binding().destination) : std::nullopt;
      unlisted_ = texts_of_bindings(bound_to(listed_to_ ? &*listed_to_ : nullptr));
    }
    const auto most = static_cast<size_t>(random_.below(6));
    const auto slice = listed_to_ ? exchange_->bindings_to(*listed_to_, cursor_, most)
                                  : exchange_->bindings(cursor_, most);
    EXPECT_LE(slice.size(), most);
    for (const Binding& binding : slice) EXPECT_EQ(unlisted_.erase(text_of_binding(binding)), 1U);
    EXPECT_EQ(cursor_.done, unlisted_.empty());
  }

  bool may_match(const Binding& binding, std::string_view key, const FieldTable& headers) const {
    if (type_ == "direct") return binding.key == key;
    if (type_ == "headers") return headers_meet(headers, binding.arguments);
    if (type_ == "topic" || type_ == "x-delayed-message")
      return naive_topic_match(binding.key, key);
    return true;
  }

  static std::set<std::string> names_matched(const Exchange& exchange,
                                             const RoutedMessage& message) {
    RouteMatches out;
    exchange.match(message, out);
    std::set<std::string> names(out.exchanges.begin(), out.exchanges.end());
    for (const QueueId id : out.queues) names.insert(queue(id.value).name);
    EXPECT_EQ(names.size(), out.queues.size() + out.exchanges.size());
    return names;
  }

  void check_match() {
    std::set<std::string> distinct{some_key()};
    for (int n = random_.below(8) ? 0 : 30; n > 0; --n) distinct.insert(some_key());
    const std::vector<std::string_view> keys(distinct.begin(), distinct.end());
    const FieldTable headers = some_table(wide_ ? 60 : 5);
    const std::string wire = headers.encode();
    const RoutedMessage message(keys, as_bytes(wire), nullptr);
    std::set<std::string> expected;
    for (const Binding& binding : model_) {
      const auto matches = [&](std::string_view key) { return may_match(binding, key, headers); };
      if (std::ranges::any_of(keys, matches)) expected.insert(binding.destination.name);
    }
    const std::set<std::string> names = names_matched(*exchange_, message);
    if (!type_.ends_with("hash") && !type_.ends_with("random")) {
      EXPECT_EQ(names, expected);
      return;
    }
    EXPECT_TRUE(std::ranges::includes(expected, names));
    EXPECT_EQ(names.empty(), expected.empty());
    EXPECT_LE(names.size(), keys.size());
    if (type_.ends_with("random") || keys.size() == 1) return;
    // The choice of a hash exchange depends on its bindings, and not on how they came about.
    const auto fresh = make();
    for (auto at = model_.rbegin(); at != model_.rend(); ++at) {
      ASSERT_TRUE(fresh->bind(at->destination, at->key, at->arguments));
    }
    EXPECT_EQ(names, names_matched(*fresh, message));
  }

  const std::string type_;
  RandomTable random_;
  const bool wide_;  // There are many destinations, names and words instead of a few.
  const std::unique_ptr<Exchange> exchange_;
  std::vector<Binding> model_;
  BindingCursor cursor_{.done = true};
  std::optional<Destination> listed_to_;
  std::multiset<std::string> unlisted_;  // what the listing must still return
};

TEST(ExchangeModel, EveryTypeAgreesWithAListOfBindings) {
  for (const std::string type :
       {"direct", "fanout", "topic", "headers", "x-consistent-hash", "x-modulus-hash", "x-random",
        "x-local-random", "x-delayed-message"}) {
    for (uint32_t seed = 0; seed < (type == "headers" ? 8U : 2U); ++seed) {
      ExchangeModel model(type, seed);
      for (int step = 0; step < 800; ++step) {
        model.step(step % 550 < 220);
        ASSERT_FALSE(HasFailure()) << type << ", seed " << seed << ", step " << step;
      }
    }
  }
}

}  // namespace
}  // namespace tarry::test
