#pragma once

#include <cstddef>
#include <functional>
#include <memory>
#include <string>

#include "http/server/message.h"

namespace tarry::http {

/// Limits how many requests of one kind hold a long answer in memory. The others wait in a line for
/// each party, and the lines take turns. A request gives up its place, or its turn, when its answer
/// is written or its client has left. Requests may outlive this object.
class Places {
 public:
  /// The place stays taken for as long as the work keeps its argument.
  using Begin = std::function<void(std::shared_ptr<void> place)>;

  explicit Places(size_t count);
  /// Runs `begin` through the responder's go_on_later() once a place is free. Only Api::serve may
  /// call it.
  void ask(const Responder& responder, Begin begin, const std::string& party = {});

 private:
  struct Line;
  struct Place;

  const std::shared_ptr<Line> line_;
};

}  // namespace tarry::http
