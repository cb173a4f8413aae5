#include <algorithm>
#include <bit>
#include <string>
#include <string_view>
#include <tuple>
#include <utility>
#include <vector>

#include "routing/binding_index.h"
#include "routing/canonical_form.h"
#include "routing/destination_set.h"
#include "routing/routed_message.h"
#include "routing/steady_map.h"
#include "tarrymq/amqp/field_table.h"
#include "tarrymq/runtime/invariant.h"

namespace tarry {

namespace {

constexpr std::string_view kMatch = "x-match";

struct Mode {
  bool any = false;
  bool with_x = false;  // keys that begin with x- count as well
};

std::optional<Mode> mode_of(std::string_view text) {
  if (text == "all") return Mode{false, false};
  if (text == "any") return Mode{true, false};
  if (text == "all-with-x") return Mode{false, true};
  if (text == "any-with-x") return Mode{true, true};
  return std::nullopt;
}

Mode mode_of(const FieldTable& arguments) {
  const FieldValue* match = arguments.find(kMatch);
  return match ? mode_of(*match->text()).value() : Mode();
}

bool is_condition(std::string_view name, Mode mode) {
  return name != kMatch && (mode.with_x || !name.starts_with("x-"));
}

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

HeaderConditions::Probe HeaderConditions::probe_of(const Names::Entry& name,
                                                   const FieldValue& value, std::string& buffer) {
  // Clients differ in whether they send a string as a text or as a byte array.
  if (const auto* bytes = std::get_if<std::string>(&value.value)) return {{&name, 'S', *bytes}};
  append_canonical_form(value, buffer);
  return {{&name, buffer[0], std::string_view(buffer).substr(1)}};
}

HeaderConditions::Condition& HeaderConditions::acquire(std::string_view name,
                                                       const FieldValue& value) {
  Names::Entry& named = names_.find_or_add(name);
  std::string buffer;
  Condition& condition = conditions_.find_or_add(probe_of(named, value, buffer));
  if (condition.value++ == 0) {
    ++named.value.conditions;
    if (condition.key.kind == 'V') ++named.value.presence;
    if (condition.key.kind == 'T') ++named.value.timestamps;
  }
  return condition;
}

void HeaderConditions::release(Condition& condition) {
  if (--condition.value != 0) return;
  Names::Entry& named = *names_.find(condition.key.name->key);
  if (condition.key.kind == 'V') --named.value.presence;
  if (condition.key.kind == 'T') --named.value.timestamps;
  conditions_.erase(condition);
  if (--named.value.conditions == 0) names_.erase(named);
}

HeaderConditions::Condition& HeaderConditions::get(std::string_view name, const FieldValue& value) {
  const Names::Entry* named = names_.find(name);
  std::string buffer;
  Condition* condition = named ? conditions_.find(probe_of(*named, value, buffer)) : nullptr;
  TARRY_INVARIANT(condition != nullptr);
  return *condition;
}

bool HeaderConditions::rarer(const Condition* a, const Condition* b) {
  // The classes are a factor of 16 apart, so the order seldom changes as bindings are added.
  const auto class_a = (std::bit_width(a->value) - 1) / 4;
  const auto class_b = (std::bit_width(b->value) - 1) / 4;
  return std::tie(class_a, a->key.name->key, a->key.kind, a->key.bytes) <
         std::tie(class_b, b->key.name->key, b->key.kind, b->key.bytes);
}

void HeaderConditions::append_met(const MessageHeaders& headers,
                                  std::vector<const Condition*>& out) const {
  if (names_.size() <= headers.fields().size()) {
    names_.for_each([&](const Names::Entry& name) {
      if (const FieldView* header = headers.find(name.key)) append_met(name, *header, out);
    });
    return;
  }
  for (const FieldView& header : headers.fields()) {
    const Names::Entry* name = names_.find(header.name);
    if (name != nullptr && headers.find(header.name) == &header) append_met(*name, header, out);
  }
}

void HeaderConditions::append_met(const Names::Entry& name, const FieldView& header,
                                  std::vector<const Condition*>& out) const {
  const auto append = [&](const Probe& probe) {
    if (const Condition* condition = conditions_.find(probe)) out.push_back(condition);
  };
  const Counts& counts = name.value;
  if (counts.presence != 0) append({{&name, 'V', {}}});
  if (counts.presence == counts.conditions || header.type == 'V') return;
  if (header.type == 'S' || header.type == 'x') {
    append({{&name, 'S', as_text(header.value)}});
  } else if (const auto integer = field_integer(header)) {
    const std::string_view bytes(reinterpret_cast<const char*>(&*integer), sizeof *integer);
    append({{&name, 'l', bytes}});
    // RabbitMQ reads a timestamp in a binding as an integer.
    if (counts.timestamps != 0 && *integer >= 0) append({{&name, 'T', bytes}});
  } else {
    std::string buffer;
    append(probe_of(name, field_value(header), buffer));
  }
}

using Condition = HeaderConditions::Condition;

struct ConditionNode;

/// Leads from a node of the trie to the child for one condition.
struct ConditionEdge {
  const ConditionNode* parent;
  const Condition* condition;
  bool operator==(const ConditionEdge&) const = default;
  friend size_t hash_of(const ConditionEdge& edge) {
    return tarry::hash_of(edge.parent) + edge.condition->hash;
  }
};

struct ConditionNode {
  ConditionNode* parent = nullptr;
  Condition* condition = nullptr;
  ConditionNode *first_child = nullptr, *previous = nullptr, *next = nullptr;
  size_t children = 0;
  DestinationSet ends_here;
};

/// A trie over conditions. An `all` binding is one path through its conditions, and an `any`
/// binding is a path of length one for each. So without conditions, `all` matches every message and
/// `any` none, as in RabbitMQ.
///
/// A match follows only the edges whose conditions the message meets. A path starts with its rarest
/// conditions, so that a message leaves the paths of most other bindings at once.
class HeadersIndex : public BindingIndex {
 public:
  std::optional<PeerError> check(std::string_view, const FieldTable& arguments) const override {
    const FieldValue* match = arguments.find(kMatch);
    if (match == nullptr) return std::nullopt;
    if (match->text() == nullptr) {
      return PeerError::precondition_failed("invalid x-match field type " +
                                            std::string(match->type_name()) + " (value " +
                                            match->to_text() + "); expected longstr");
    }
    if (!mode_of(*match->text())) {
      return PeerError::precondition_failed("invalid x-match field value '" + *match->text() +
                                            "'; expected all, any, all-with-x or any-with-x");
    }
    return std::nullopt;
  }

  uint64_t extra_claim_bytes(const BindingView& binding) const override {
    const size_t count = binding.arguments.entries.size();
    return count > kUsualArguments ? (count - kUsualArguments) * kArgumentClaimBytes : 0;
  }

  Place add(const BindingView& binding) override {
    const Mode mode = mode_of(binding.arguments);
    std::vector<Condition*> conditions;
    for (const auto& [name, value] : binding.arguments.entries) {
      if (is_condition(name, mode)) conditions.push_back(&conditions_.acquire(name, value));
    }
    if (mode.any) {
      for (Condition* condition : conditions) child(root_, *condition).ends_here.add(binding.to);
      return nullptr;
    }
    std::sort(conditions.begin(), conditions.end(), HeaderConditions::rarer);
    ConditionNode* at = &root_;
    for (Condition* condition : conditions) at = &child(*at, *condition);
    at->ends_here.add(binding.to);
    return at;
  }

  void remove(const BindingView& binding, Place place) override {
    if (place != nullptr) return remove_path(*static_cast<ConditionNode*>(place), binding.to);
    const Mode mode = mode_of(binding.arguments);
    for (const auto& [name, value] : binding.arguments.entries) {
      if (!is_condition(name, mode)) continue;
      auto* edge = nodes_.find(ConditionEdge{&root_, &conditions_.get(name, value)});
      TARRY_INVARIANT(edge != nullptr);
      remove_path(edge->value, binding.to);
    }
  }

  void match(const RoutedMessage& message, RouteMatches& out) const override {
    root_.ends_here.append_to(out);
    if (root_.children == 0) return;
    thread_local Search of_thread;
    auto& [met, waiting] = of_thread;
    met.clear();
    conditions_.append_met(message.headers(), met);
    if (met.empty()) return;
    if (met.size() > kScanUpTo) std::sort(met.begin(), met.end(), std::less<>());
    waiting.clear();
    visit_children(root_, of_thread, out);
    while (!waiting.empty()) {
      const ConditionNode* node = waiting.back();
      waiting.pop_back();
      visit_children(*node, of_thread, out);
    }
  }

 private:
  static constexpr size_t kUsualArguments = 4, kArgumentClaimBytes = 256;
  static constexpr size_t kScanUpTo = 16;

  /// The state of a match. Each thread keeps one, so that a match does not allocate.
  struct Search {
    std::vector<const Condition*> met;  // sorted if there are more than kScanUpTo
    std::vector<const ConditionNode*> waiting;

    bool meets(const Condition* condition) const {
      return met.size() > kScanUpTo
                 ? std::binary_search(met.begin(), met.end(), condition, std::less<>())
                 : std::find(met.begin(), met.end(), condition) != met.end();
    }
  };

  /// Goes through the node's children or through the met conditions, whichever is cheaper.
  void visit_children(const ConditionNode& node, Search& search, RouteMatches& out) const {
    const auto reach = [&](const ConditionNode& reached) {
      reached.ends_here.append_to(out);
      if (reached.children != 0) search.waiting.push_back(&reached);
    };
    if (node.children <= search.met.size()) {
      for (const ConditionNode* at = node.first_child; at != nullptr; at = at->next) {
        if (search.meets(at->condition)) reach(*at);
      }
      return;
    }
    for (const Condition* condition : search.met) {
      if (const auto* edge = nodes_.find(ConditionEdge{&node, condition})) reach(edge->value);
    }
  }

  /// Returns the child for a condition, which is created if it is missing.
  ConditionNode& child(ConditionNode& parent, Condition& condition) {
    ConditionNode& node = nodes_.find_or_add(ConditionEdge{&parent, &condition}).value;
    if (node.parent != nullptr) return node;
    node.parent = &parent;
    node.condition = &condition;
    node.next = std::exchange(parent.first_child, &node);
    if (node.next != nullptr) node.next->previous = &node;
    ++parent.children;
    return node;
  }

  void remove_path(ConditionNode& end, const Destination* to) {
    end.ends_here.remove(to);
    for (ConditionNode* at = &end; at != &root_;) {
      ConditionNode* parent = at->parent;
      Condition* condition = at->condition;
      if (at->children == 0 && at->ends_here.empty()) {
        (at->previous ? at->previous->next : parent->first_child) = at->next;
        if (at->next != nullptr) at->next->previous = at->previous;
        --parent->children;
        nodes_.erase(*nodes_.find(ConditionEdge{parent, condition}));
      }
      conditions_.release(*condition);
      at = parent;
    }
  }

  HeaderConditions conditions_;
  ConditionNode root_;
  SteadyMap<ConditionEdge, ConditionNode> nodes_;
};

}  // namespace

std::unique_ptr<BindingIndex> make_headers_index() { return std::make_unique<HeadersIndex>(); }

}  // namespace tarry
