#pragma once

#include <string>
#include <vector>

#include "ctl/client.h"

namespace ctl {

/// Returns the dotted path of each field in the first row of the list at `list_path`, or nothing if
/// the broker has no row to show.
std::vector<std::string> fields_of_first_row(Client& client, const std::string& list_path);
/// Returns a remark if `column` seems to be misspelt, and "" otherwise. `rows` are the rows that
/// were listed, none of which has the column, and `known` are the fields that such rows can have.
std::string remark_on_column(const std::string& column, const Json& rows,
                             const std::vector<std::string>& known);

}  // namespace ctl
