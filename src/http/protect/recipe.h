#pragma once

#include <string>
#include <string_view>
#include <vector>

namespace tarry::http {

/// What `protect` prints for the workers of a framework. frameworks/README.md says where it is
/// from.
struct Recipe {
  std::string note;
  std::vector<std::string> lines;  // of its files, and then those that connect them to a worker
};

/// Returns an empty recipe if there is no such framework.
Recipe recipe_for(std::string_view framework);

}  // namespace tarry::http
