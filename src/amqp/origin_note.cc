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

ByteSpan remove_hidden_headers(ByteSpan header, bool keeps_note) {
  thread_local std::string without_keys, without_note;
  auto view = PropertiesView::parse(header);
  if (view && view->has_bcc) {
    without_keys.clear();
    append_without_header(without_keys, header, *view, kBlindKeys);
    // An entry behind BCC is no note, although it is the first one now.
    keeps_note = keeps_note || !has_origin_note(view->headers);
    header = as_bytes(without_keys);
    view = PropertiesView::parse(header);
  }
  if (keeps_note || !view || !has_origin_note(view->headers)) return header;
  without_note.clear();
  append_without_header(without_note, header, *view, kOriginNote);
  return as_bytes(without_note);
}

void hide_blind_keys(FieldTable& headers) {
  FieldValue* found = headers.find(kBlindKeys);
  if (!found) return;
  auto& entries = headers.entries;
  const bool has_note = entries.front().first == kOriginNote;
  FieldValue keys = std::move(*found);
  headers.erase(kBlindKeys);
  if (keys.array() && !keys.array()->empty())
    entries.emplace(entries.begin() + (has_note ? 1 : 0), std::string(kBlindKeys), std::move(keys));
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
