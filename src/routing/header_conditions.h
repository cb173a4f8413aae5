#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "routing/routed_message.h"
#include "routing/steady_map.h"
#include "tarrymq/amqp/field_table.h"

namespace tarry {

/// The distinct conditions that the bindings of one headers exchange set. A condition says that a
/// header has a certain value or, for a void value, that it is present. The exchange's lock guards
/// the set.
class HeaderConditions {
  struct Counts {
    size_t conditions = 0, presence = 0, timestamps = 0;
  };
  using Names = SteadyMap<std::string, Counts>;

  /// Values that match the same headers have the same `kind` and `bytes`.
  template <class Bytes>
  struct Test {
    const Names::Entry* name = nullptr;
    char kind = 0;
    Bytes bytes;
  };
  struct Probe : Test<std::string_view> {
    friend size_t hash_of(const Probe& probe) {
      return tarry::hash_of(probe.bytes) + probe.name->hash * 31 + static_cast<size_t>(probe.kind);
    }
  };
  struct Key : Test<std::string> {
    explicit Key(const Probe& probe) : Test{probe.name, probe.kind, std::string(probe.bytes)} {}
    bool operator==(const Probe& probe) const {
      return name == probe.name && kind == probe.kind && bytes == probe.bytes;
    }
  };
  using Conditions = SteadyMap<Key, size_t>;  // The value counts the condition's uses.

 public:
  /// It stays at its address while it is in use.
  using Condition = Conditions::Entry;

  /// Counts one more use of a condition, which is created if it is new.
  Condition& acquire(std::string_view name, const FieldValue& value);
  void release(Condition& condition);
  /// Returns a condition that is in use.
  Condition& get(std::string_view name, const FieldValue& value);
  /// Orders conditions so that those with far fewer uses come first, and the others by name.
  static bool rarer(const Condition* a, const Condition* b);

  /// Appends each condition that the headers meet, once. The cost follows the number of headers or
  /// the number of names in conditions, whichever is smaller.
  void append_met(const MessageHeaders& headers, std::vector<const Condition*>& out) const;

 private:
  /// The result borrows `value` or `buffer`.
  static Probe probe_of(const Names::Entry& name, const FieldValue& value, std::string& buffer);
  void append_met(const Names::Entry& name, const FieldView& header,
                  std::vector<const Condition*>& out) const;

  Names names_;
  Conditions conditions_;
};

}  // namespace tarry
