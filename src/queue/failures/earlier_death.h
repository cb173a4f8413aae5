#pragma once

#include <optional>
#include <string_view>

#include "queue/failures/message_facts.h"
#include "tarrymq/amqp/table_writer.h"

namespace tarry {

/// What a message in a trash was before, if it had come to the trash's queue as the dead letter of
/// another one. It leaves the trash as that again (retry-spec 50). It borrows from the headers.
struct EarlierDeath {
  LastDeath death;
  ByteSpan history;  // the elements of x-death, without the death in the trash's queue

  void restore(TableWriter& headers) const;
};

std::optional<EarlierDeath> earlier_death(ByteSpan headers, RouteParts route,
                                          std::string_view queue);

}  // namespace tarry
