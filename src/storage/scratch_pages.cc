#include "tarrymq/storage/scratch_pages.h"

#include <cstring>
#include <set>
#include <utility>

#include "storage/files/file_calls.h"
#include "storage/format/record_codec.h"
#include "storage/log/store_context.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/shard.h"

namespace tarry {
namespace {

constexpr int64_t kScratchPauseMs = 5000;  // after the file has failed

uint32_t checksum_of_page(const std::byte* data) {
  return checksum(data, ScratchPages::kPageBytes, 1);
}

}  // namespace

ScratchPages::Id ScratchPages::add() {
  if (free_.empty()) {
    pages_.resize(std::max<size_t>(pages_.size(), 1) + 1);
    open_.resize(pages_.size());
    free_.push_back(static_cast<Id>(pages_.size() - 1));
  }
  const Id id = free_.back();
  free_.pop_back();
  if (spare_.empty()) spare_.push_back(std::make_unique<std::byte[]>(kPageBytes));
  make_resident(id, std::move(spare_.back()));
  spare_.pop_back();
  pages_[id].dirty = pages_[id].used = true;
  open_[id] = pages_[id].data.get();
  return id;
}

std::byte* ScratchPages::use(Id id, bool edits) {
  Page& page = pages_[id];
  if (!page.data) load(id);
  page.used = true;
  page.dirty |= edits;
  if (page.dirty) open_[id] = page.data.get();
  return page.data.get();
}

void ScratchPages::remove(Id id, size_t used_bytes) {
  constexpr size_t kSparePagesMax = 64;
  if (auto data = std::move(pages_[id].data)) {
    --resident_;
    if (spare_.size() < std::min(kSparePagesMax, budget() / 32))
      std::memset(spare_.emplace_back(std::move(data)).get(), 0, used_bytes);
  }
  pages_[id].in_file = false;
  open_[id] = nullptr;
  free_.push_back(id);
}

void ScratchPages::make_resident(Id id, std::unique_ptr<std::byte[]> data) {
  pages_[id].data = std::move(data);
  if (!std::exchange(pages_[id].listed, true)) clock_.push_back(id);
  ++resident_;
}

void ScratchPages::load(Id id) {
  ++loads_;
  auto data = std::make_unique_for_overwrite<std::byte[]>(kPageBytes);
  const auto read = file_ ? file_->pread({data.get(), kPageBytes}, uint64_t{id} * kPageBytes)
                          : Result<size_t>(size_t{0});
  if (read && *read == kPageBytes && checksum_of_page(data.get()) == pages_[id].checksum)
    return make_resident(id, std::move(data));
  no_writes_until_ns_ = shard_.steady_now().plus_ms(kScratchPauseMs).ns;
  throw Lost{read ? "the disk returned other bytes than it was given" : read.error().message()};
}

/// A page that was used since the clock's hand last came by stays for another round.
bool ScratchPages::write_out() {
  if (file_ && pages_.size() - free_.size() <= budget() / 8) close_file();
  constexpr int kRefusalsMax = 16;
  for (int refusals = 0; resident_ > budget() && refusals < kRefusalsMax;) {
    const Id id = clock_.front();
    clock_.pop_front();
    Page& page = pages_[id];
    open_[id] = nullptr;
    const bool used = page.data && std::exchange(page.used, false);
    if (used || (page.data && page.dirty && !write(id))) {
      refusals += !used;
      clock_.push_back(id);
      continue;
    }
    resident_ -= std::exchange(page.data, nullptr) != nullptr;
    page.listed = false;
  }
  return resident_ <= budget();
}

bool ScratchPages::write(Id id) {
  Page& page = pages_[id];
  // The last free bytes of the disk belong to the logs.
  if (shard_.steady_now().ns < no_writes_until_ns_ || (!page.in_file && store_.refuses_appends()))
    return false;
  FileError error = file_ ? FileError{} : open_file();
  if (!error) error = write_at(*file_, {page.data.get(), kPageBytes}, uint64_t{id} * kPageBytes);
  if (error) {
    no_writes_until_ns_ = shard_.steady_now().plus_ms(kScratchPauseMs).ns;
    log_for("storage")->warn(
        "cannot write the index of groups and job ids below {}, so it cannot grow: {}",
        store_.options().data_dir, error.message());
    return false;
  }
  page.checksum = checksum_of_page(page.data.get());
  page.dirty = false;
  return page.in_file = true;
}

/// No queue has the id 0. If a crash leaves the name behind, the next start removes it.
FileError ScratchPages::open_file() {
  const std::string directory = store_.transient_directory(QueueId{});
  const std::string path = directory + "/scratch-" + std::to_string(shard_.id().value);
  std::set<std::string> unsynced;
  FileError error =
      make_directories(store_.files(), store_.options().data_dir, directory, unsynced);
  if (error) return error;
  auto file = store_.files().open(path, FileSystem::Open::create);
  error = file ? store_.files().unlink(path) : file.error();
  if (!error) file_ = std::move(*file);
  return error;
}

/// Gives the file's space back, when the few pages that are left fit in memory.
void ScratchPages::close_file() {
  for (Id id = 1; id < pages_.size(); ++id) {
    try {
      if (std::exchange(pages_[id].in_file, false)) edit(id);
    } catch (const Lost&) {
      continue;  // Its owner finds out when it asks for the page.
    }
  }
  context_of(store_).on_removal_thread([file = std::move(file_)] {});
}

}  // namespace tarry
