#include "queue/flow/file_fields.h"

#include <algorithm>
#include <utility>

#include "tarrymq/runtime/throttled_log.h"

namespace tarry {

FileFields::FileFields(std::shared_ptr<const FlowSettings> settings, uint64_t message,
                       BodyFile& file)
    : settings_(std::move(settings)), message_(message), file_(file.shared_from_this()) {
  for (const KeySource& source : *settings_->group_by) {
    if (source.kind == KeySource::Kind::json) fields_.emplace_back(source.path);
  }
}

FileFields::Progress FileFields::advance(QueueContext& queue) {
  constexpr size_t kPieceBytes = size_t{64} << 10;
  if (reading_) return Progress::reading;
  if (!failure_.empty()) {
    thread_local ThrottledLog log("queue");
    log.warn(queue.label(" cannot read the key of a message, and tries again: ") +
                 std::exchange(failure_, {}),
             queue.identity.vhost);
    return Progress::failed;
  }
  if (offset_ == file_->size() || std::ranges::all_of(fields_, &JsonField::done))
    return Progress::done;
  reading_ = true;
  file_->read(queue.shard, offset_, std::min(kPieceBytes, file_->size() - offset_),
              [self = shared_from_this(),
               wake = queue.while_alive([&queue] { queue.schedule(); })](BodyFile::Read read) {
                self->take(std::move(read));
                wake();
              });
  return Progress::reading;
}

void FileFields::take(BodyFile::Read read) {
  reading_ = false;
  if (read.damaged) {
    offset_ = file_->size();  // The message cannot be delivered, so its key does not matter.
  } else if (!read.failure.empty()) {
    failure_ = std::move(read.failure);
  } else {
    offset_ += read.bytes.size();
    for (JsonField& field : fields_) field.read(read.bytes);
  }
}

}  // namespace tarry
