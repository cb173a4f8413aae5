#include "main/load_definitions.h"

#include <strings.h>

#include <algorithm>
#include <cerrno>
#include <filesystem>
#include <fstream>
#include <sstream>
#include <system_error>

#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

std::string unreadable_definitions(const std::string& path, const std::error_code& error) {
  return "cannot read " + path + " (load_definitions): " + error.message();
}

/// Hidden names are skipped in silence, because editors and Kubernetes volumes create them.
Result<std::vector<std::string>, std::string> json_files_in(const std::string& directory) {
  std::vector<std::string> paths;
  std::error_code error;
  for (std::filesystem::directory_iterator at(directory, error), end; !error && at != end;
       at.increment(error)) {
    const std::filesystem::path& path = at->path();
    if (path.filename().string().starts_with('.')) continue;
    if (strcasecmp(path.extension().c_str(), ".json") == 0)
      paths.push_back(path.string());
    else
      log_for("main")->warn("load_definitions skips {}: it is not named *.json", path.string());
  }
  if (error) return unreadable_definitions(directory, error);
  if (paths.empty()) log_for("main")->warn("load_definitions: {} has no *.json file", directory);
  std::ranges::sort(paths);
  return paths;
}

}  // namespace

Result<std::shared_ptr<Definitions>, std::string> read_definitions_at(const std::string& path) {
  std::vector<std::string> paths{path};
  if (std::error_code ignored; std::filesystem::is_directory(path, ignored)) {
    auto listed = json_files_in(path);
    if (!listed) return listed.error();
    paths = std::move(*listed);
  }
  std::vector<DefinitionFile> files;
  for (const std::string& file : paths) {
    std::ifstream in(file, std::ios::binary);
    std::ostringstream text;
    if (in.peek() != EOF) text << in.rdbuf();
    if (!in.is_open() || in.bad() || !text)
      return unreadable_definitions(file, {errno, std::generic_category()});
    files.push_back({file, std::move(text).str()});
  }
  auto definitions = parse_definition_files(files);
  if (!definitions) return "load_definitions: " + definitions.error();
  return definitions;
}

}  // namespace tarry
