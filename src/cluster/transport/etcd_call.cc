#include "cluster/transport/etcd_call.h"

namespace tarry::transport {

EtcdCall::EtcdCall(EtcdMembers& members, EtcdQuestion question, Reader reader, Done done)
    : members_(members),
      question_(std::move(question)),
      reader_(std::move(reader)),
      done_(std::move(done)),
      first_member_(members.preferred()) {
  ask_next_member();
}

void EtcdCall::ask_next_member() {
  const size_t member = (first_member_ + asked_++) % members_.count();
  const auto attempt = attempts_.emplace(attempts_.end(), members_.loop(), member);
  attempt->alarm.set(members_.options().patience_ms, [this, attempt] { on_slow(attempt); });
  attempt->request.emplace(members_, member, question_,
                           [this, attempt](auto answer) { on_answer(attempt, std::move(answer)); });
}

void EtcdCall::on_slow(Attempts::iterator attempt) {
  const int64_t patience_ms = members_.options().patience_ms;
  const auto silent_for = [](int64_t ms) {
    return "no answer within " + std::to_string(ms) + " ms";
  };
  const bool others_left = asked_ < members_.count();
  if (!question_.repeatable && others_left && !attempt->request->may_have_arrived())
    return give_up(attempt, silent_for(patience_ms));
  members_.suspect(attempt->member);
  const int64_t more_ms = question_.repeatable ? 2 * patience_ms : patience_ms;
  attempt->alarm.set(
      more_ms, [this, attempt, why = silent_for(patience_ms + more_ms)] { give_up(attempt, why); });
  if (question_.repeatable && others_left) ask_next_member();
}

void EtcdCall::on_answer(Attempts::iterator attempt, Result<std::string, EtcdError> answer) {
  using Kind = Coordinator::Failure::Kind;
  if (answer) {
    return reader_(*answer) ? finish(std::nullopt)
                            : give_up(attempt, "the answer does not come from etcd's JSON gateway");
  }
  const EtcdError error = answer.error();
  const std::string text = members_.url(attempt->member) + ": " + error.text;
  if (error.says("lease not found")) return finish(Coordinator::Failure{Kind::lease_gone, text});
  if (error.is_refusal()) return finish(Coordinator::Failure{Kind::refused, text});
  if (!error.says("database space exceeded")) return give_up(attempt, error.text);
  // etcd carries out the write that fills its database, and then reports this error for it.
  finish(Coordinator::Failure{question_.repeatable ? Kind::refused : Kind::unknown, text});
}

void EtcdCall::give_up(Attempts::iterator attempt, const std::string& why) {
  failures_ += (failures_.empty() ? "" : "; ") + members_.url(attempt->member) + ": " + why;
  members_.suspect(attempt->member);
  const bool may_go_on = question_.repeatable || !attempt->request->may_have_arrived();
  attempts_.erase(attempt);
  if (may_go_on && asked_ < members_.count()) return ask_next_member();
  if (attempts_.empty())
    finish(Coordinator::Failure{Coordinator::Failure::Kind::unknown, failures_});
}

void EtcdCall::finish(std::optional<Coordinator::Failure> failure) {
  attempts_.clear();
  std::exchange(done_, nullptr)(std::move(failure));
}

}  // namespace tarry::transport
