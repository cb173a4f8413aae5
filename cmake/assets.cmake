# Turns the web pages and the recipes into strings in a source file: cmake -DTOP=... -DOUT=... -P assets.cmake
# The pages' version is a hash of them all, so that browsers may keep what has the version in its path.
cmake_minimum_required(VERSION 3.25)

# Appends the files of a folder that match the further arguments to the variable `table`, sorted by path.
function(add_files table folder)
  list(TRANSFORM ARGN PREPEND ${TOP}/${folder}/)
  file(GLOB_RECURSE files RELATIVE ${TOP}/${folder} ${ARGN})
  list(SORT files)
  foreach(file IN LISTS files)
    # The files are text, and a literal compiles far faster than a list of numbers.
    file(READ ${TOP}/${folder}/${file} text)
    string(APPEND ${table} "    {\"${file}\", R\"tarry_file(${text})tarry_file\"sv},\n")
  endforeach()
  return(PROPAGATE ${table})
endfunction()

add_files(pages src/http/pages *.html *.css *.js *.mjs *.svg)
add_files(recipes src/http/protect/frameworks *.txt)
add_files(recipes docs/recipes *.go *.java *.js *.cjs *.mjs *.php *.py *.rb *.rs *.yaml)
string(SHA256 version "${pages}")
string(SUBSTRING "${version}" 0 16 version)
file(WRITE ${OUT} "// Made by cmake/assets.cmake.
#include \"http/node/assets.h\"

namespace tarry::http {
namespace {

using namespace std::string_view_literals;
constexpr AssetBytes kPages[] = {
${pages}};
constexpr AssetBytes kRecipes[] = {
${recipes}};

}  // namespace

std::span<const AssetBytes> page_assets() { return kPages; }
std::string_view page_assets_version() { return \"${version}\"; }
std::span<const AssetBytes> recipe_assets() { return kRecipes; }

}  // namespace tarry::http
")
