#pragma once

#include <string_view>
#include <utility>

#include "tarrymq/runtime/task.h"

namespace tarry {

struct Core;

/// The component of the hidden parameter that holds the note of the last erasure.
inline constexpr std::string_view kWipeComponent = "tarry-wipe";

/// Has the bytes of all that is gone removed from the files of every node (storage/WIPE.md). Call
/// it once the erased messages are gone and the changes of definitions are handed over. `done` runs
/// as for Core::write(), when the note that a wipe is owed is durable. During a disk alarm it runs
/// at once, because erasing may be the way to end the alarm.
void wipe_erased(Core& core, Task done);

/// Returns an answer that calls wipe_erased() before `answer`, unless nothing can have been erased.
template <class Answer>
Answer after_wipe_is_noted(Core& core, Answer answer) {
  return [&core, answer = std::move(answer)](auto result) {
    // A disk that fails may stop an erasure halfway.
    if (!result && result.error().code != 506) return answer(std::move(result));
    wipe_erased(core,
                [answer, result = std::move(result)]() mutable { answer(std::move(result)); });
  };
}

/// Takes the note that a start has found. Returns false if the value is none.
bool restore_wipe(Core& core, std::string_view value);

}  // namespace tarry
