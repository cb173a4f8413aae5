#include "cluster/etcd/etcd_call.h"

#include <algorithm>

#include "tarrymq/runtime/text.h"

namespace tarry::transport {

EtcdCall::EtcdCall(EtcdMembers& members, EtcdQuestion question, Reader reader, Done done)
    : members_(members),
      question_(std::move(question)),
      reader_(std::move(reader)),
      done_(std::move(done)),
      first_member_(members.preferred()),
      failures_(members.count()),
      repeat_(members.loop()) {
  ask_next_member();
  if (question_.repeatable) ask_failed_members_later();
}

EtcdCall::Attempt& EtcdCall::ask(size_t member) {
  const auto attempt = attempts_.emplace(attempts_.end(), members_.loop(), member);
  attempt->alarm.set(members_.options().patience_ms, [this, attempt] { on_slow(attempt); });
  attempt->request.emplace(members_, member, question_,
                           [this, attempt](auto answer) { on_answer(attempt, std::move(answer)); });
  return *attempt;
}

void EtcdCall::ask_next_member() { ask((first_member_ + asked_++) % members_.count()); }

void EtcdCall::ask_failed_members_later() {
  constexpr int64_t kRepeatsPerPatience = 5;
  repeat_.set(std::max<int64_t>(members_.options().patience_ms / kRepeatsPerPatience, 1), [this] {
    for (size_t member = 0; member < members_.count(); ++member) {
      const auto is_its = [member](const Attempt& attempt) { return attempt.member == member; };
      if (!failures_[member].empty() && std::none_of(attempts_.begin(), attempts_.end(), is_its))
        ask(member).repeated = true;
    }
    ask_failed_members_later();
  });
}

void EtcdCall::on_slow(Attempts::iterator attempt) {
  const int64_t patience_ms = members_.options().patience_ms;
  const bool others_left = asked_ < members_.count();
  if (!question_.repeatable && others_left && !attempt->request->may_have_arrived())
    return give_up_on_silence(attempt, patience_ms);
  members_.suspect(attempt->member);
  attempt->slow = true;
  const int64_t more_ms = question_.repeatable ? 2 * patience_ms : patience_ms;
  attempt->alarm.set(
      more_ms, [this, attempt, ms = patience_ms + more_ms] { give_up_on_silence(attempt, ms); });
  if (question_.repeatable && others_left) ask_next_member();
}

void EtcdCall::on_answer(Attempts::iterator attempt, Result<std::string, EtcdError> answer) {
  using Kind = Coordinator::Failure::Kind;
  if (answer) {
    if (!reader_(*answer))
      return give_up(attempt, "the answer does not come from etcd's JSON gateway");
    if (!attempt->slow) members_.prefer(attempt->member);
    return finish(std::nullopt);
  }
  const EtcdError error = answer.error();
  const std::string text = members_.url(attempt->member) + ": " + error.text;
  if (error.says("lease not found")) return finish(Coordinator::Failure{Kind::lease_gone, text});
  if (error.is_refusal()) {
    members_.suspect(attempt->member);  // It may belong to another etcd, with other users.
    return finish(Coordinator::Failure{Kind::refused, text});
  }
  if (!error.says("database space exceeded")) return give_up(attempt, error.text);
  // etcd carries out the write that fills its database, and then reports this error for it.
  finish(Coordinator::Failure{question_.repeatable ? Kind::refused : Kind::unknown, text});
}

void EtcdCall::give_up_on_silence(Attempts::iterator attempt, int64_t silent_ms) {
  attempt->request->note_silence();
  const std::string what = attempt->request->waits_for_login() ? " to the login" : "";
  give_up(attempt, "no answer" + what + " within " + std::to_string(silent_ms) + " ms");
}

void EtcdCall::give_up(Attempts::iterator attempt, const std::string& why) {
  failures_[attempt->member] = members_.url(attempt->member) + ": " + why;
  members_.suspect(attempt->member);
  const bool may_go_on = question_.repeatable || !attempt->request->may_have_arrived();
  attempts_.erase(attempt);
  if (may_go_on && asked_ < members_.count()) return ask_next_member();
  const auto is_repeated = [](const Attempt& other) { return other.repeated; };
  if (!std::all_of(attempts_.begin(), attempts_.end(), is_repeated)) return;
  std::string text;
  for (const std::string& failure : failures_) {
    if (!failure.empty()) add_listed(text, failure, "; ");
  }
  finish(Coordinator::Failure{Coordinator::Failure::Kind::unknown, text});
}

void EtcdCall::finish(std::optional<Coordinator::Failure> failure) {
  repeat_.cancel();
  attempts_.clear();
  std::exchange(done_, nullptr)(std::move(failure));
}

}  // namespace tarry::transport
