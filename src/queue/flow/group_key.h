#pragma once

#include <array>
#include <string_view>

#include "tarrymq/queue/flow.h"
#include "tarrymq/storage/record.h"

namespace tarry {

/// The key of a message (flow-spec 5). It may point into the record.
class GroupKey {
 public:
  GroupKey(const GroupBy& by, const RecordView& record);
  GroupKey(const GroupKey&) = delete;
  GroupKey& operator=(const GroupKey&) = delete;

  /// Returns "" for a message without a key.
  std::string_view text() const { return text_; }

 private:
  std::array<char, 20> digits_{};
  std::string_view text_;
};

}  // namespace tarry
