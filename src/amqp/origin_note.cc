#include "tarrymq/amqp/origin_note.h"

#include <optional>

#include "amqp/append_be.h"
#include "tarrymq/amqp/table_view.h"
#include "tarrymq/amqp/table_writer.h"

namespace tarry {
namespace {

std::optional<FieldView> origin_note_of(ByteSpan table) {
  FieldView first;
  if (!TableReader(table).next(first) || first.name != kOriginNote) return std::nullopt;
  return first;
}

}  // namespace

ByteSpan remove_origin_note(ByteSpan header) {
  const auto view = PropertiesView::parse(header);
  if (!view || !has_origin_note(view->headers)) return header;
  thread_local std::string published;
  published.clear();
  append_without_header(published, header, *view, kOriginNote);
  return as_bytes(published);
}

std::string with_origin_note(ByteSpan header, std::span<const std::string> queues) {
  const auto view = PropertiesView::parse(header);
  if (!view || view->headers.empty()) return std::string(as_text(header));
  std::string names;
  for (const std::string& queue : queues) {
    append_be(names += 'S', static_cast<uint32_t>(queue.size()));
    names += queue;
  }
  TableWriter note, others(view->headers);
  note.set({kOriginNote, 'A', as_bytes(names)});
  others.erase(kOriginNote);

  constexpr size_t kSizeBytes = sizeof(uint32_t);
  std::string out(as_text(header.first(view->headers_offset)));
  append_be(out, static_cast<uint32_t>(note.size() + others.size() - 2 * kSizeBytes));
  for (const TableWriter* part : {&note, &others}) {
    const size_t at = out.size();
    part->encode(out);
    out.erase(at, kSizeBytes);
  }
  return out.append(as_text(header.subspan(view->headers_offset + view->headers.size())));
}

bool has_origin_note(ByteSpan table) { return origin_note_of(table).has_value(); }

bool origin_note_allows(ByteSpan table, std::string_view queue) {
  const auto note = origin_note_of(table);
  if (!note) return true;
  ArrayReader names(note->type == 'A' ? note->value : ByteSpan());
  for (FieldView name; names.next(name);) {
    if (name.type == 'S' && as_text(name.value) == queue) return true;
  }
  return false;
}

}  // namespace tarry
