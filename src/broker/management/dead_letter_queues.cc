#include "broker/management/dead_letter_queues.h"

#include <algorithm>

#include "broker/moves/trashes.h"
#include "broker/policy/dead_letter_way.h"
#include "broker/registry/registry_reader.h"
#include "tarrymq/oauth/grant.h"
#include "tarrymq/queue/failures.h"

namespace tarry {
namespace {

bool reads_every_queue(const Vhost& vhost, const Login& login) {
  if (login.unrestricted) return true;
  if (login.token) {
    return std::ranges::any_of(login.token->permissions, [&](const TokenGrant::Permission& one) {
      return one.right == "read" && one.name.text() == "*" &&
             one.vhost.matches(vhost.name, vhost.name);
    });
  }
  const Rights* rights = find_in(vhost.rights, login.user);
  return rights && (rights->info.read == ".*" || rights->info.read == "^.*$");
}

/// A queue asks for each message, so the result takes no lock.
std::function<bool(std::string_view)> read_test(const Vhost& vhost, const Login& login) {
  if (reads_every_queue(vhost, login)) return [](std::string_view) { return true; };
  const Rights* rights = find_in(vhost.rights, login.user);
  return [vhost = vhost.name, token = login.token,
          pattern = rights ? rights->read : Pattern()](std::string_view name) {
    return token ? token->allows("read", vhost, name) : pattern.matches(name);
  };
}

using Holders = std::vector<std::shared_ptr<QueueHandle>>;

/// Searches the holders from the last one on, so a letter on its way to a trash is not missed.
void refuse_if_found(Core& core, Holders holders, const std::shared_ptr<LetterReader>& reader,
                     const PeerError& refusal, const Answer<void>& done) {
  if (holders.empty()) return done({});
  const auto holder = std::move(holders.back());
  holders.pop_back();
  SearchQuery query{.counts = false, .limit = 1};
  query.filter.reader = reader;
  query.filter.any_state = true;
  holder->search(std::move(query), [=, &core](const SearchResult& found) {
    const auto error = found.messages.empty() ? found.error : refusal;
    core.shards[0]->post([=, &core] {
      error ? done(*error) : refuse_if_found(core, holders, reader, refusal, done);
    });
  });
}

bool has_text(const FieldTable& table, std::string_view key, std::string_view text) {
  const FieldValue* value = table.find(key);
  return value && value->text() && *value->text() == text;
}

bool policy_names(const Policy& policy, const std::string& name, bool is_queue) {
  const FieldTable& keys = policy.info.definition;
  if (!is_queue)
    return has_text(keys, "dead-letter-exchange", name) ||
           has_text(keys, "alternate-exchange", name);
  return (policy.rule && policy.rule->info.settings.dead_letter_queue == name) ||
         (has_text(keys, "dead-letter-exchange", "") &&
          has_text(keys, "dead-letter-routing-key", name));
}

bool dead_letters_to(const Vhost& vhost, const QueueEntry& entry, const std::string& name,
                     bool is_queue) {
  const DeadLetterWay way = dead_letter_way(entry);
  if (!way.exchange) return false;
  if (!is_queue) return *way.exchange == name;
  if (way.exchange->empty()) return way.key && *way.key == name;
  const auto target = vhost.find_queue(name);
  return target && may_reach(vhost, way, *target);
}

void add_naming_rules(const Vhost& vhost, const std::string& name, bool is_queue,
                      Dependents& found) {
  for (const auto& one : vhost.retry_rules) {
    if (is_queue && one.second->info.settings.dead_letter_queue == name)
      found.rules.add(one.second->info.name);
  }
  for (const auto& one : vhost.policies) {
    if (policy_names(*one.second, name, is_queue)) found.policies.add(one.second->info.name);
  }
}

}  // namespace

Dependents find_dependents(const Core& core, const std::string& vhost_name, const std::string& name,
                           bool is_queue) {
  Dependents found;
  RegistryReader reader(core);
  reader.each_vhost({vhost_name}, [&](const Vhost& vhost) {
    add_naming_rules(vhost, name, is_queue, found);
    reader.each_queue_by_name(vhost, "", [&](const QueueEntry& entry) {
      const QueueIdentity& queue = entry.identity();
      if (queue.type == QueueType::holding || (is_queue && queue.name == name)) return;
      if (dead_letters_to(vhost, entry, name, is_queue)) found.dead_lettering.add(queue.name);
      const std::string* stream = entry.stream_source();
      if (is_queue && stream && *stream == name) found.fed.add(queue.name);
    });
    if (is_queue) return;
    reader.each(vhost.exchanges_by_name, [&](const auto& one) {
      if (one.second->alternate() == name) found.alternating.add(std::string(one.first));
    });
  });
  return found;
}

Result<void, PeerError> check_dead_letter_queue(const Vhost& vhost, const Login* login,
                                                const std::string& queue,
                                                const std::string& circle) {
  const auto on_queue = [&](Right right) {
    return check_right(vhost, login, right, "queue", queue);
  };
  // With all three rights, the user could also fill the queue through an exchange of the same name.
  const bool is_own = on_queue(Right::configure) && on_queue(Right::write) && on_queue(Right::read);
  if (auto right = check_right(vhost, login, Right::write, "exchange", ""); !right && !is_own) {
    return PeerError::access_refused(right.error().text + "; the dead-letter queue '" + queue +
                                     "' needs that, or all three permissions on it");
  }
  const auto entry = vhost.find_queue(queue);
  if (auto right = on_queue(Right::configure); !right && !entry) return right;
  if (const std::string_view kind = entry ? short_lived_kind(*entry) : ""; !kind.empty()) {
    return bad_request("dead_letter_queue: queue '" + queue + "' is " + std::string(kind) +
                       ", so it would lose dead letters; name a durable queue or a new one");
  }
  if (circle.empty()) return {};
  return bad_request("dead_letter_queue: the dead letters of queue '" + queue +
                     "' go on to queue '" + circle +
                     "', so they would move in a circle; name another queue, or keep one of "
                     "the two out of the rules and overrides");
}

Result<void, PeerError> check_rule_target(const Core& core, const Login& login,
                                          const RetryRule& rule, const RuleChange& change) {
  const RetryRuleInfo& info = rule.info;
  const auto& target = info.settings.dead_letter_queue;
  if (!target) return {};
  const std::shared_lock lock(core.registry.mutex);
  const auto vhost = core.registry.find_vhost(info.vhost);
  if (!vhost) return no_vhost(info.vhost);
  SharedRetryRule old = vhost->retry_rules.find(info.name);
  if (rule.is_of_policy()) {
    const SharedPolicy policy = vhost->policies.find(info.name);
    const bool has_same_reach =
        policy && policy->info.apply_to == change.policies.put.find(info.name)->info.apply_to;
    old = has_same_reach ? policy->rule : nullptr;
  }
  // A change of the other settings sends no dead letter anywhere new.
  if (old && old->spares(*target) && old->info.pattern == info.pattern &&
      old->info.priority == info.priority && old->info.apply_to == info.apply_to &&
      old->info.except == info.except)
    return {};
  return check_dead_letter_queue(*vhost, &login, *target,
                                 queue_leading_to(*vhost, *target, *target, &change));
}

void put_with_target(Core& core, const Login& login, const std::string& vhost,
                     const RetryRule* rule, NewRules rules, Answer<bool> answer) {
  const auto store = [&core, vhost, rules = std::move(rules),
                      answer = std::move(answer)](const Result<void, PeerError>& ready) {
    ready ? put_rules(core, vhost, rules, answer) : answer(ready.error());
  };
  if (!rule || !gives_target(*rule)) return store({});
  provide_dead_letter_queue(core, login, vhost, *rule->info.settings.dead_letter_queue, store);
}

void provide_dead_letter_queue(Core& core, const Login& login, const std::string& vhost,
                               const std::string& queue, Answer<void> answer) {
  in_vhost(core, login, vhost, std::move(answer),
           [queue](VhostFace& face, const Actor& actor, const Answer<void>& done) {
             if (face.find_queue(queue)) return done({});
             const Answer<QueueDeclared> declared =
                 [done](const Result<QueueDeclared, PeerError>& made) {
                   done(made ? Result<void, PeerError>() : made.error());
                 };
             face.declare_queue(actor, {.name = queue, .durable = true, .arguments = {}}, declared);
           });
}

bool is_dead_letter_queue(const Vhost& vhost, const std::string& queue) {
  // A stream's replays and pages are judged by the stream.
  return (vhost.rule_targets.contains(queue) || vhost.override_sources.contains(queue)) &&
         !vhost.find_stream(queue);
}

std::shared_ptr<const LetterReader> letter_reader(const Core& core, const Login& login,
                                                  const std::string& vhost,
                                                  const std::string& queue) {
  const std::shared_lock lock(core.registry.mutex);
  const auto found = core.registry.find_vhost(vhost);
  if (!found || !is_dead_letter_queue(*found, queue) || reads_every_queue(*found, login))
    return nullptr;
  const auto reader = std::make_shared<LetterReader>();
  reader->user = login.user;
  reader->subject = subject_of(login.token.get());
  reader->may_read = read_test(*found, login);
  return reader;
}

std::function<bool(std::string_view)> queue_reader(const Core& core, const Login& login,
                                                   const std::string& vhost) {
  const std::shared_lock lock(core.registry.mutex);
  if (const auto found = core.registry.find_vhost(vhost)) return read_test(*found, login);
  return [](std::string_view) { return false; };
}

void check_all_letters(Core& core, const Login& login, const std::string& vhost,
                       const std::string& queue, Answer<void> answer, bool with_trash) {
  const auto reader = letter_reader(core, login, vhost, queue);
  if (!reader) return answer({});
  const auto others = std::make_shared<LetterReader>();
  others->may_read = [reader, queue](std::string_view name) {
    return name != queue && !reader->may_read(name);
  };
  const PeerError refusal = PeerError::access_refused(
      queue_named(queue, vhost) + " holds dead letters of a queue that user '" + login.user +
      "' may not read; list, retry or erase your own with a filter");
  in_vhost(core, login, vhost, std::move(answer),
           [=, &core](VhostFace& face, const Actor&, const Answer<void>& done) {
             Holders holders = with_trash ? core.trashes->find(vhost, queue) : Holders();
             if (auto handle = face.find_queue(queue)) holders.push_back(std::move(handle));
             refuse_if_found(core, std::move(holders), others, refusal, done);
           });
}

}  // namespace tarry
