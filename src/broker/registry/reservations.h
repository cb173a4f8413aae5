#pragma once

#include <map>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "tarrymq/runtime/task.h"

namespace tarry {

/// The names of deleted objects whose removal has not finished. A new object must not take such a
/// name yet, because the removal would erase its stored bindings or other definitions. The
/// registry's lock guards this class.
class Reservations {
 public:
  bool empty() const { return waiting_.empty(); }
  bool contains(std::string_view name) const { return waiting_.contains(name); }

  void reserve(const std::string& name) { waiting_.try_emplace(name); }
  /// The name must be reserved. `then` runs under the lock, so it should only post a task.
  void wait_for(std::string_view name, Task then) {
    waiting_.find(name)->second.push_back(std::move(then));
  }
  void release(const std::string& name) {
    auto released = waiting_.extract(name);
    if (!released) return;
    for (Task& then : released.mapped()) then();
  }

 private:
  std::map<std::string, std::vector<Task>, std::less<>> waiting_;
};

}  // namespace tarry
