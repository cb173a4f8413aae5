#include "queue/ids/announced_acks.h"

#include <algorithm>
#include <utility>

#include "queue/index/message_cells.h"

namespace tarry {
namespace {

uint64_t end_of_acks(const SettleRun& acks) {
  return message_id(acks.lane, acks.run.first) + acks.run.count;
}

}  // namespace

void AnnouncedAcks::add(CommitAcks acks) {
  std::ranges::sort(acks.runs, {}, end_of_acks);
  commits_.push_back(std::move(acks));
}

bool AnnouncedAcks::covers(const PublishRequest& request, uint64_t message) const {
  return std::ranges::any_of(commits_, [&](const CommitAcks& commit) {
    if (commit.from != request.from || commit.channel_serial != request.channel_serial)
      return false;
    const auto acks = std::ranges::upper_bound(commit.runs, message, {}, end_of_acks);
    return acks != commit.runs.end() && message_id(acks->lane, acks->run.first) <= message;
  });
}

void AnnouncedAcks::note_late_answer(const LateAnswer& answer) {
  if (answer.kind == LateAnswer::Kind::none) return;
  for (CommitAcks& commit : commits_) {
    if (commit.from.connection == answer.tag.connection &&
        commit.channel_serial == answer.tag.channel_serial)
      commit.has_overdue = false;
  }
}

void AnnouncedAcks::forget_settled(const Lanes& lanes) {
  for (CommitAcks& commit : commits_) {
    while (!commit.has_overdue && !commit.runs.empty()) {
      SettleRun& last = commit.runs.back();
      const Lane* lane = lanes.find(last.lane);
      if (lane && lane->log->state_of(nth_of(last.run, last.run.count - 1)) == RecordState::out)
        break;
      if (--last.run.count == 0) commit.runs.pop_back();
    }
  }
  std::erase_if(commits_, [](const CommitAcks& commit) { return commit.runs.empty(); });
}

}  // namespace tarry
