#include "broker/stored/stored_pages.h"

#include <utility>

#include "broker/stored/definition_codec.h"
#include "tarrymq/runtime/whole_number.h"
#include "tarrymq/storage/trash_id.h"

namespace tarry {

std::string StoredPages::key_of(uint64_t queue, uint64_t page) const {
  return definition::parameter_key(component_, "",
                                   std::to_string(queue) + "/" + std::to_string(page));
}

bool StoredPages::restore(std::string_view component, std::string_view name, std::string value) {
  const size_t slash = name.find('/');
  if (component != component_ || slash == std::string_view::npos) return false;
  const auto queue = whole_number<uint64_t>(name.substr(0, slash));
  const auto page = whole_number<uint64_t>(name.substr(slash + 1));
  if (!queue || !page) return false;
  unused_[*queue][*page] = std::move(value);
  return true;
}

void StoredPages::note_queue(QueueId queue) {
  const std::lock_guard lock(mutex_);
  by_queue_.insert(unused_.extract(queue.value));
}

void StoredPages::erase_unused(DefinitionBatch& batch) {
  for (const auto& [queue, pages] : std::exchange(unused_, {})) {
    for (const auto& [page, text] : pages) batch.erases.push_back(key_of(queue, page));
  }
}

QueuePages StoredPages::take(QueueId queue) {
  const std::lock_guard lock(mutex_);
  auto node = by_queue_.extract(queue.value);
  return node ? std::move(node.mapped()) : QueuePages();
}

void StoredPages::put(QueueId queue, QueuePages pages) {
  const std::lock_guard lock(mutex_);
  by_queue_[queue.value] = std::move(pages);
}

void StoredPages::move(QueueId from, QueueId to, DefinitionBatch& batch) {
  constexpr size_t kPagesOfTrashesMax = 1024;  // 2 MiB
  QueuePages pages = take(from);
  for (const auto& [page, text] : pages) batch.erases.push_back(key_of(from.value, page));
  const std::lock_guard lock(mutex_);
  if (pages.empty() || to == QueueId{} || by_queue_.contains(to.value)) return;
  if (is_trash_id(to)) {
    size_t others = 0;
    for (auto it = by_queue_.lower_bound(kTrashIdBit); it != by_queue_.end(); ++it)
      others += it->second.size();
    while (!pages.empty() && others + pages.size() > kPagesOfTrashesMax) pages.erase(pages.begin());
  }
  for (auto& one : batch_of(to, pages).puts) batch.puts.push_back(std::move(one));
  by_queue_[to.value] = std::move(pages);
}

DefinitionBatch StoredPages::batch_of(QueueId queue, const QueuePages& pages) const {
  DefinitionBatch batch{.puts = {}, .erases = {}, .is_expendable = are_expendable_};
  for (const auto& [page, text] : pages) {
    std::string key = key_of(queue.value, page);
    if (text.empty()) {
      batch.erases.push_back(std::move(key));
    } else {
      batch.puts.emplace_back(std::move(key),
                              definition::value_of(ParameterInfo{"", "", "", text}));
    }
  }
  return batch;
}

}  // namespace tarry
