# The files of the pages as strings in a source file. Run as a script: cmake -DFOLDER=... -DOUT=... -P pages.cmake.
# One table, sorted by path; its version is a hash of everything, so that browsers may keep what has the version in its path.
cmake_minimum_required(VERSION 3.25)
file(GLOB_RECURSE files RELATIVE ${FOLDER} ${FOLDER}/*.html ${FOLDER}/*.css ${FOLDER}/*.js ${FOLDER}/*.mjs ${FOLDER}/*.svg)
list(SORT files)
set(table "")
foreach(file IN LISTS files)
  # The files are text, and a literal compiles far faster than a list of numbers.
  file(READ ${FOLDER}/${file} text)
  string(APPEND table "    {\"${file}\", R\"tarry_page(${text})tarry_page\"sv},\n")
endforeach()
string(SHA256 version "${table}")
string(SUBSTRING "${version}" 0 16 version)
file(WRITE ${OUT} "// Made by cmake/pages.cmake from the files of src/http/pages.
#include \"http/node/assets.h\"

namespace tarry::http {
namespace {

using namespace std::string_view_literals;
constexpr AssetBytes kAssets[] = {
${table}};

}  // namespace

std::span<const AssetBytes> page_assets() { return kAssets; }
std::string_view page_assets_version() { return \"${version}\"; }

}  // namespace tarry::http
")
