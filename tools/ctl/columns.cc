// Finds the column that the user meant. Without a remark, a misspelt column would just be empty.
#include "ctl/columns.h"

#include <algorithm>
#include <set>

#include "ctl/spelling.h"

namespace ctl {
namespace {

void collect_fields(const Json& object, const std::string& prefix, std::vector<std::string>& out) {
  if (!object.is_object()) return;
  for (const auto& [key, value] : object.items()) {
    out.push_back(prefix + key);
    collect_fields(value, prefix + key + ".", out);
  }
}

std::string top_level_fields(const std::vector<std::string>& known) {
  std::set<std::string> names;
  for (const std::string& field : known) names.insert(field.substr(0, field.find('.')));
  std::string out;
  for (const std::string& name : names) out += (out.empty() ? "" : ", ") + name;
  return out;
}

}  // namespace

std::vector<std::string> fields_of_first_row(Client& client, const std::string& list_path) {
  const Json page = client.try_get(list_path, {{"page", "1"}, {"page_size", "1"}});
  const Json rows = page.is_object() ? page.value("items", Json::array()) : page;
  std::vector<std::string> fields;
  if (rows.is_array() && !rows.empty()) collect_fields(rows.front(), "", fields);
  return fields;
}

std::string remark_on_column(const std::string& column, const Json& rows,
                             const std::vector<std::string>& known) {
  // An empty list does not show which nested fields exist, so only the first part is checked.
  const std::string checked = rows.empty() ? column.substr(0, column.find('.')) : column;
  const bool is_known = std::find(known.begin(), known.end(), checked) != known.end();
  const std::string nearest = is_known ? "" : nearest_name(checked, known);
  if (rows.empty() && nearest.empty()) return "";
  std::string remark = "no row has the field '" + column + "'";
  if (is_known) return remark;
  if (nearest.empty()) return remark + "; the fields are " + top_level_fields(known);
  return remark + "; did you mean '" + nearest + column.substr(checked.size()) + "'?";
}

}  // namespace ctl
