#include "broker/stored/held_back.h"

#include <utility>

#include "broker/core.h"
#include "broker/moves/desk.h"
#include "broker/stored/formats.h"

namespace tarry {

/// It asks, because a write to etcd can raise the format after finish-upgrade has given up on it.
void HeldBack::watch() {
  constexpr uint32_t kPauseMs = 100;
  note_format();
  if (!due_.empty()) core_.sliced.add([this](Slice& slice) { return run_due(slice); });
  if (format_ < kNewestFormat) core_.desk()->run_later(kPauseMs, [this] { watch(); });
}

void HeldBack::catch_up() {
  note_format();
  Slice whole(INT64_MAX);
  run_due(whole);
}

void HeldBack::note_format() {
  const auto& ask = core_.options.cluster_format;
  const uint32_t format = ask ? ask() : kNewestFormat;
  if (std::exchange(format_, format) == format) return;
  Registry::Lock lock(core_.registry.mutex);
  auto all = std::exchange(waiting_, {});
  lock.unlock();
  for (auto& [key, retry] : all) due_.push_back(std::move(retry));
}

bool HeldBack::run_due(Slice& slice) {
  for (; !due_.empty() && slice.has_room(); slice.spend(Slice::kStepsOfQueue)) {
    Task retry = std::move(due_.back());
    due_.pop_back();
    retry();
  }
  return due_.empty();
}

}  // namespace tarry
