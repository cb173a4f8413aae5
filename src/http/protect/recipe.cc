#include "http/protect/recipe.h"

#include <absl/strings/str_replace.h>
#include <absl/strings/str_split.h>

#include <algorithm>

#include "http/node/assets.h"
#include "tarrymq/runtime/text.h"

namespace tarry::http {
namespace {

std::string_view recipe_file(std::string_view name) {
  const auto files = recipe_assets();
  const auto found = std::ranges::find(files, name, &AssetBytes::path);
  return found == files.end() ? std::string_view() : found->text;
}

}  // namespace

Recipe recipe_for(std::string_view framework) {
  const std::string whole(recipe_file(std::string(framework) + ".txt"));
  std::vector<std::string> parts = absl::StrSplit(whole, absl::MaxSplits("\n\n", 2));
  parts.resize(3);
  std::string text;
  for (const std::string_view name : items_of(parts[0], " ")) {
    if (name == "Files:") continue;
    text.append(recipe_file(name))
        .append(name.ends_with(".py") || name.ends_with(".rb") ? "#" : "//")
        .append(" ---- End of docs/recipes/")
        .append(name)
        .append(" ----\n\n");
  }
  text = std::string(without_white_space(text + parts[2]));
  Recipe recipe{absl::StrReplaceAll(std::string(without_white_space(parts[1])), {{"\n", " "}}), {}};
  if (!text.empty()) recipe.lines = absl::StrSplit(text, '\n');
  return recipe;
}

}  // namespace tarry::http
