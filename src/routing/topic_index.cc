#include <algorithm>
#include <memory>
#include <string>
#include <unordered_set>
#include <vector>

#include "routing/binding_index.h"
#include "routing/destination_set.h"
#include "routing/steady_map.h"
#include "tarrymq/runtime/invariant.h"

namespace tarry {

namespace {

/// A key's words: what stands between its dots, empty words included. The empty key has no word
/// (RabbitMQ).
class Words {
 public:
  explicit Words(std::string_view key) : rest_(key), done_(key.empty()) {}
  bool next(std::string_view& word) {
    if (done_) return false;
    const size_t dot = rest_.find('.');
    done_ = dot == std::string_view::npos;
    word = rest_.substr(0, dot);
    if (!done_) rest_.remove_prefix(dot + 1);
    return true;
  }

 private:
  std::string_view rest_;
  bool done_;
};

/// Picks one of 64 bits for a word, at much less cost than a hash.
uint64_t word_bit(std::string_view word) {
  if (word.empty()) return 1;
  const size_t first = static_cast<uint8_t>(word.front()), last = static_cast<uint8_t>(word.back());
  return uint64_t{1} << (word.size() * 11 + first * 5 + last) % 64;
}

struct TopicNode {
  TopicNode *star = nullptr, *hash = nullptr;  // the children for `*` and `#`
  /// Has the word_bit() of each other child, and perhaps of former ones. It saves most lookups that
  /// would find nothing.
  uint64_t word_bits = 0;
  uint32_t word_children = 0;
  bool below_hash = false;  // One of the node's ancestors is a `#`.
  DestinationSet ends_here;

  bool unused() const { return ends_here.empty() && word_children == 0 && !star && !hash; }
};

/// Looks up the child of a node for one word.
struct TopicProbe {
  const TopicNode* parent;
  std::string_view word;
  size_t word_hash;
  friend size_t hash_of(const TopicProbe& probe) {
    return tarry::hash_of(probe.parent) + probe.word_hash;
  }
};

struct TopicEdge {
  explicit TopicEdge(const TopicProbe& probe) : parent(probe.parent), word(probe.word) {}
  bool operator==(const TopicProbe& probe) const {
    return parent == probe.parent && word == probe.word;
  }
  const TopicNode* parent;
  std::string word;
};

/// The nodes that a match has seen. A few are kept without allocating.
class SeenNodes {
 public:
  /// Returns false if the node was there already.
  bool insert(const TopicNode* node) {
    if (std::find(few_.begin(), few_.end(), node) != few_.end()) return false;
    if (few_.size() < kFew) {
      few_.push_back(node);
      return true;
    }
    if (!others_) others_ = std::make_unique<std::unordered_set<const TopicNode*>>();
    return others_->insert(node).second;
  }
  void clear() {
    few_.clear();
    others_.reset();
  }

 private:
  static constexpr size_t kFew = 32;
  std::vector<const TopicNode*> few_;
  std::unique_ptr<std::unordered_set<const TopicNode*>> others_;
};

/// The state of a match. Each thread keeps one, so that a match neither allocates nor writes to
/// shared nodes.
struct TopicSearch {
  std::vector<const TopicNode*> now, then, hashes;
  SeenNodes seen_hashes;  // for one key
  SeenNodes appended;     // for all keys of the message
};

/// A trie over the words of the patterns. A node exists while a pattern ends in it or below it.
///
/// A match reads the key word by word and tracks the set of nodes that it has reached. A `#` node
/// stays in that set, because it may take any further word. Each node has one parent, so only a `#`
/// below another `#` could enter the set twice, and the match checks for that. It therefore costs
/// at most words x nodes reached, even for "#.a.#.a.#.a" against "a.a.a.a".
class TopicIndex : public BindingIndex {
 public:
  uint64_t extra_claim_bytes(const BindingView& binding) const override {
    const auto words = static_cast<size_t>(std::ranges::count(binding.key, '.')) + 1;
    return words > kUsualWords ? (words - kUsualWords) * kWordClaimBytes : 0;
  }

  Place add(const BindingView& binding) override {
    TopicNode* at = &root_;
    bool below_hash = false;
    Words words(binding.key);
    for (std::string_view word; words.next(word);) {
      const size_t nodes_before = nodes_.size();
      TopicNode& node = nodes_.find_or_add(TopicProbe{at, word, tarry::hash_of(word)}).value;
      node.below_hash = below_hash;
      if (word == "*") {
        at->star = &node;
      } else if (word == "#") {
        at->hash = &node;
        below_hash = true;
      } else if (nodes_.size() != nodes_before) {
        ++at->word_children;
        at->word_bits |= word_bit(word);
      }
      at = &node;
    }
    at->ends_here.add(binding.to);
    return nullptr;
  }

  void remove(const BindingView& binding, Place) override {
    std::vector<Nodes::Entry*> path;
    const auto last = [&]() -> TopicNode& { return path.empty() ? root_ : path.back()->value; };
    Words words(binding.key);
    for (std::string_view word; words.next(word);) {
      path.push_back(nodes_.find(TopicProbe{&last(), word, tarry::hash_of(word)}));
      TARRY_INVARIANT(path.back() != nullptr);
    }
    last().ends_here.remove(binding.to);
    while (!path.empty() && last().unused()) {
      Nodes::Entry& entry = *path.back();
      path.pop_back();
      TopicNode& parent = last();
      if (parent.star == &entry.value) {
        parent.star = nullptr;
      } else if (parent.hash == &entry.value) {
        parent.hash = nullptr;
      } else if (--parent.word_children == 0) {
        parent.word_bits = 0;
      }
      nodes_.erase(entry);
    }
  }

  void match(const RoutedMessage& message, RouteMatches& out) const override {
    thread_local TopicSearch of_thread;
    TopicSearch& search = of_thread;
    const bool one_key = message.keys().size() == 1;
    const auto append = [&](const TopicNode* node) {
      if (node->ends_here.empty()) return;
      if (one_key || search.appended.insert(node)) node->ends_here.append_to(out);
    };
    search.appended.clear();
    for (const std::string_view key : message.keys()) {
      search.now.clear();
      search.hashes.clear();
      search.seen_hashes.clear();
      search.now.push_back(&root_);
      reach_hash(search, root_);
      Words words(key);
      for (std::string_view word; words.next(word);) step(search, word);
      for (const TopicNode* node : search.now) append(node);
      for (const TopicNode* node : search.hashes) append(node);
    }
  }

 private:
  static constexpr size_t kUsualWords = 8, kWordClaimBytes = 160;
  using Nodes = SteadyMap<TopicEdge, TopicNode>;

  /// A `#` may take no word at all, so reaching a node also reaches its `#`, and that one's `#`.
  static void reach_hash(TopicSearch& search, const TopicNode& from) {
    for (const TopicNode* node = from.hash; node != nullptr; node = node->hash) {
      if (node->below_hash && !search.seen_hashes.insert(node)) return;
      search.hashes.push_back(node);
    }
  }

  void step(TopicSearch& search, std::string_view word) const {
    search.then.clear();
    // The `#` nodes that this step reaches do not see its word.
    const size_t hashes_before = search.hashes.size();
    // In a message's key, `*` and `#` are words like any other, which only wildcards can match.
    const uint64_t bit = word != "*" && word != "#" ? word_bit(word) : 0;
    size_t word_hash = 0;
    const auto reach = [&](const TopicNode* node) {
      search.then.push_back(node);
      reach_hash(search, *node);
    };
    const auto follow = [&](const TopicNode& from) {
      if ((from.word_bits & bit) != 0) {
        if (word_hash == 0) word_hash = tarry::hash_of(word);
        if (const auto* edge = nodes_.find(TopicProbe{&from, word, word_hash})) reach(&edge->value);
      }
      if (from.star != nullptr) reach(from.star);
    };
    for (const TopicNode* node : search.now) follow(*node);
    for (size_t i = 0; i < hashes_before; ++i) follow(*search.hashes[i]);
    search.now.swap(search.then);
  }

  TopicNode root_;
  Nodes nodes_;  // all others
};

}  // namespace

std::unique_ptr<BindingIndex> make_topic_index() { return std::make_unique<TopicIndex>(); }

}  // namespace tarry
