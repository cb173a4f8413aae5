#pragma once

#include <span>
#include <string_view>
#include <vector>

#include "tarrymq/amqp/properties.h"
#include "tarrymq/amqp/table_view.h"
#include "tarrymq/runtime/bytes.h"

namespace tarry {

/// The headers of one message by name. It borrows the message's header table.
class MessageHeaders {
 public:
  void load(ByteSpan table);
  /// Returns the first header of that name, which is the one that counts, or null.
  const FieldView* find(std::string_view name) const;
  std::span<const FieldView> fields() const { return fields_; }

 private:
  static constexpr size_t kScanUpTo = 32;
  std::vector<FieldView> fields_;  // sorted by name if there are more than kScanUpTo
};

/// What the exchanges on a message's way look at. It borrows everything. It belongs to one thread,
/// which routes one message at a time.
class RoutedMessage {
 public:
  /// `keys` must be sorted and distinct.
  RoutedMessage(std::span<const std::string_view> keys, ByteSpan header_table,
                const PropertiesView* properties)
      : keys_(keys), header_table_(header_table), properties_(properties) {}

  /// The routing key and the keys from CC and BCC.
  std::span<const std::string_view> keys() const { return keys_; }
  ByteSpan header_table() const { return header_table_; }
  const PropertiesView* properties() const { return properties_; }  // may be null
  /// Reads the header table on the first call, so that all headers exchanges share that work.
  const MessageHeaders& headers() const;

 private:
  std::span<const std::string_view> keys_;
  ByteSpan header_table_;
  const PropertiesView* properties_;
  mutable const MessageHeaders* headers_ = nullptr;
};

}  // namespace tarry
