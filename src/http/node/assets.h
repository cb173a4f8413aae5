#pragma once

#include <span>
#include <string_view>

namespace tarry::http {

/// A file as it was when this was built. Lives as long as the program.
struct AssetBytes {
  std::string_view path;  // below its folder, for example "js/main.js"
  std::string_view text;
};

/// Those of src/http/pages, sorted by path. Made by cmake/assets.cmake.
std::span<const AssetBytes> page_assets();
/// A hash over all of them: another one, if any byte of them is another.
std::string_view page_assets_version();
/// Those of docs/recipes and src/http/protect/frameworks.
std::span<const AssetBytes> recipe_assets();

}  // namespace tarry::http
