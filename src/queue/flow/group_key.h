#pragma once

#include <array>
#include <string>
#include <string_view>

#include "tarrymq/queue/flow.h"
#include "tarrymq/storage/record.h"

namespace tarry {

/// The key of a message (flow-spec 5). It may point into the record.
class GroupKey {
 public:
  GroupKey(const GroupBy& by, const RecordView& record);
  /// Reads a job id, which is not cut.
  GroupKey(const KeySource& source, ByteSpan header) : text_(property_of(source, header)) {}
  GroupKey(const GroupKey&) = delete;
  GroupKey& operator=(const GroupKey&) = delete;

  /// Returns "" for a message without a key.
  std::string_view text() const { return text_; }
  /// Returns true if a source needed the body, which is in a file.
  bool lacks_body() const { return lacks_body_; }

 private:
  /// The results of these last until the next call.
  std::string_view value_of(const KeySource& source, const RecordView& record);
  std::string_view property_of(const KeySource& source, ByteSpan header);
  std::string_view field_of(std::string_view name, ByteSpan header);
  std::string_view keep(std::string text) { return kept_ = std::move(text); }

  std::string kept_;
  std::array<char, 20> digits_{};
  std::string_view text_;
  bool lacks_body_ = false;
};

/// Returns "group 'KEY'", or "a group" if the key comes from a body. No part of a body belongs
/// in the log's file.
std::string group_in_log(const GroupBy& by, std::string_view key);

}  // namespace tarry
