#pragma once

#include <array>
#include <span>
#include <string>
#include <string_view>

#include "queue/core/json_field.h"
#include "tarrymq/queue/flow.h"
#include "tarrymq/storage/record.h"

namespace tarry {

/// The key of a message (flow-spec 5). It may point into the record.
class GroupKey {
 public:
  /// `from_file` has the fields of a body that is in a file. Without them, those are unreadable.
  GroupKey(const FlowSettings& settings, const RecordView& record,
           std::span<const JsonField> from_file = {});
  /// Reads a job id, which is not cut.
  GroupKey(const KeySource& source, ByteSpan header) : text_(property_of(source, header)) {}
  GroupKey(const GroupKey&) = delete;
  GroupKey& operator=(const GroupKey&) = delete;

  /// Returns "" for a message without a key.
  std::string_view text() const { return text_; }
  /// Returns true if the message has something in the place of a key, which cannot be read as one.
  bool is_unreadable() const { return unreadable_; }

 private:
  /// The results of these last until the next call.
  std::string_view value_of(const KeySource& source, const RecordView& record);
  std::string_view property_of(const KeySource& source, ByteSpan header);
  std::string_view field_of(std::string_view name, ByteSpan header);
  std::string_view text_of(const JsonField& field);
  std::string_view unreadable();
  std::string_view keep(std::string text) { return kept_ = std::move(text); }

  std::string kept_;
  std::array<char, 20> digits_{};
  std::span<const JsonField> from_file_;
  bool ordered_ = false, unreadable_ = false;
  std::string_view text_;
};

bool reads_body(const GroupBy& by);

/// Returns "group 'KEY'", or "a group" if the key comes from a body. No part of a body belongs
/// in the log's file.
std::string group_in_log(const GroupBy& by, std::string_view key);

}  // namespace tarry
