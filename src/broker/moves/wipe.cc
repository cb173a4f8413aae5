#include "broker/moves/wipe.h"

#include "broker/core.h"
#include "broker/stored/definition_codec.h"
#include "tarrymq/runtime/random.h"
#include "tarrymq/runtime/whole_number.h"
#include "tarrymq/storage/store.h"
#include "tarrymq/storage/wipe.h"

namespace tarry {

void wipe_erased(Core& core, Task done) {
  const uint64_t note = random_seed() | 1;
  DefinitionBatch batch;
  batch.puts.emplace_back(definition::parameter_key(std::string(kWipeComponent), "", "note"),
                          definition::value_of(ParameterInfo{"", "", "", std::to_string(note)}));
  const bool answers_now = core.store.disk_alarm();
  batch.is_expendable = answers_now;
  // The wipe follows the note, so that it covers the definitions that were changed before.
  core.write(std::move(batch), [&store = core.store, note,
                                done = answers_now ? Task() : std::exchange(done, {})]() mutable {
    request_wipe(store, note);
    if (done) done();
  });
  if (!answers_now) return;
  request_wipe(core.store, note);
  if (done) done();
}

bool restore_wipe(Core& core, std::string_view value) {
  const auto note = whole_number<uint64_t>(value);
  if (note) restore_wipe_note(core.store, *note);
  return note.has_value();
}

}  // namespace tarry
