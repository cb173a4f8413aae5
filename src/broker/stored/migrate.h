#pragma once

#include <string>
#include <utility>
#include <vector>

#include "tarrymq/storage/definition_store.h"

namespace tarry {

/// Turns the definitions that an older version has stored into today's, in place, and logs each
/// change (docs/internals/storage-versions.md). The result stores those changes together with a
/// mark, so a start that is killed repeats all of them or none. Marked data is left alone.
DefinitionBatch migrate(std::vector<std::pair<std::string, std::string>>& definitions);
/// Adds the mark to the first definitions of a new broker.
void put_migration_mark(DefinitionBatch& batch);

}  // namespace tarry
