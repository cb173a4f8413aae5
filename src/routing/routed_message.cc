#include "routing/routed_message.h"

#include <algorithm>

namespace tarry {

void MessageHeaders::load(ByteSpan table) {
  fields_.clear();
  TableReader reader(table);
  FieldView field;
  while (reader.next(field)) fields_.push_back(field);
  if (fields_.size() > kScanUpTo) std::ranges::stable_sort(fields_, {}, &FieldView::name);
}

const FieldView* MessageHeaders::find(std::string_view name) const {
  if (fields_.size() > kScanUpTo) {
    const auto found = std::ranges::lower_bound(fields_, name, {}, &FieldView::name);
    return found != fields_.end() && found->name == name ? &*found : nullptr;
  }
  for (const FieldView& field : fields_) {
    if (field.name == name) return &field;
  }
  return nullptr;
}

const MessageHeaders& RoutedMessage::headers() const {
  if (headers_ == nullptr) {
    thread_local MessageHeaders of_thread;
    of_thread.load(header_table_);
    headers_ = &of_thread;
  }
  return *headers_;
}

}  // namespace tarry
