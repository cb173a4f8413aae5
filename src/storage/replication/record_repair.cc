#include "storage/replication/record_repair.h"

#include <algorithm>
#include <chrono>
#include <utility>

#include "storage/commit/barrier.h"
#include "storage/segment/record_scanner.h"
#include "tarrymq/runtime/log.h"

namespace tarry {

std::string RecordRepair::run(const std::string& damage) {
  if (readable_.valid()) return await_write();
  while (intact_bytes() == 0) {
    if (!bytes_.empty() && !lacks_rest_of_first_record()) {
      fetch_.reject();
      bytes_.clear();
    }
    const auto at = static_cast<uint32_t>(offset_ + bytes_.size());
    const auto outcome =
        fetch_.get(change_of(ChangeKind::fetch_records, *files_, at), end_ - at, bytes_);
    if (outcome == FollowerFetch::Outcome::nobody_left) return {};
    if (outcome == FollowerFetch::Outcome::waiting) return FollowerFetch::waiting_text(damage);
  }
  if (std::string failure = drop_what_is_intact_here(); !failure.empty()) return failure;
  is_intact = bytes_.empty();  // Then only what the log had read was wrong.
  return !is_intact && write() ? await_write() : "";
}

size_t RecordRepair::intact_bytes() const {
  size_t bytes = 0;
  while (const auto head = check_record(ByteSpan(bytes_).subspan(bytes), files_->seed())) {
    if (head->kind == RecordKind::footer) break;
    bytes += head->length;
    if (head->kind == RecordKind::skip) break;
  }
  return bytes;
}

bool RecordRepair::lacks_rest_of_first_record() const {
  if (bytes_.size() < kHeadBytes) return false;
  const RecordHead head = load_head(bytes_.data());
  return head_makes_sense(head) && head.length > bytes_.size() && head.length <= end_ - offset_;
}

/// The nodes compact their copies separately, so what is intact here may differ, and has to stay.
std::string RecordRepair::drop_what_is_intact_here() {
  StreamReader reader = files_->records().snapshot();
  RecordScanner scanner(reader, end_, files_->seed());
  size_t bytes = 0;
  for (const size_t intact = intact_bytes();
       bytes < intact && !scanner.whole_record(offset_ + bytes);)
    bytes += load_head(&bytes_[bytes]).length;
  if (!reader.error()) bytes_.resize(bytes);
  return reader.failure();
}

/// The journal takes the bytes, because the damaged ones may be in it or in a file.
bool RecordRepair::write() {
  Barrier& barrier = store_.barrier;
  const bool taken =
      barrier.run([&barrier, files = files_, offset = offset_, bytes = std::move(bytes_)] {
        Journal& journal = barrier.journal();
        if (files->dropped()) return;
        if (!std::exchange(files->journaled, true)) journal.index().adopt(files);
        for (size_t at = 0; at < bytes.size(); at += kFetchedBytesMax) {
          const size_t size = std::min<size_t>(kFetchedBytesMax, bytes.size() - at);
          files->records().overwrite_in(journal, offset + at, ByteSpan(bytes).subspan(at, size));
        }
      });
  const auto readable = std::make_shared<std::promise<void>>();
  readable_ = readable->get_future();
  barrier.when_readable([readable] { readable->set_value(); });
  return taken;
}

std::string RecordRepair::await_write() {
  const std::chrono::milliseconds patience(store_.manual ? 0 : 200);
  const std::string path = files_->records().path(offset_);
  if (readable_.wait_for(patience) != std::future_status::ready) {
    // On a full disk, the queue has to go on, because only its consumers can make room.
    return store_.barrier.out_of_room() ? ""
                                        : path + " is damaged, and its repair is not written yet";
  }
  is_intact = true;
  store_.barrier.request_write_back(files_->key());
  log_for("storage")->error("{} was damaged at byte {}, and was repaired with a follower's copy",
                            path, offset_);
  return {};
}

}  // namespace tarry
