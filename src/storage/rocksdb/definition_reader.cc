#include "storage/rocksdb/definition_reader.h"

#include <rocksdb/utilities/checkpoint.h>

#include "storage/format/record_codec.h"
#include "storage/rocksdb/rocks_stores_db.h"
#include "tarrymq/runtime/bytes.h"
#include "tarrymq/runtime/printable.h"
#include "tarrymq/storage/store_error.h"

namespace tarry {
namespace {

uint32_t add_to_fingerprint(uint32_t sum, std::string_view bytes) {
  std::byte length[4];
  store_le<uint32_t>(length, static_cast<uint32_t>(bytes.size()));
  return checksum(as_bytes(bytes).data(), bytes.size(), checksum(length, sizeof length, sum));
}

}  // namespace

StoreFailure definitions_of_another_version(const std::string& directory, const std::string& what,
                                            std::string_view bytes) {
  return {StoreError::wrong_format,
          "the definitions in " + directory + " have " + what + " '" + printable(bytes, 100) +
              "'; they were written by another version of TarryMQ, and this one reads format "
              "version " +
              std::string(kFirstDefinitionsFormat) + " or " + std::string(kDefinitionsFormat)};
}

std::string checkpoint_definitions(RocksDb& open, const std::string& directory) {
  rocksdb::Checkpoint* made = nullptr;
  auto status = rocksdb::Checkpoint::Create(open.db.get(), &made);
  const std::unique_ptr<rocksdb::Checkpoint> checkpoint(made);
  // The log goes along as it is: no flush, for which everybody would wait.
  if (status.ok()) status = checkpoint->CreateCheckpoint(directory, UINT64_MAX);
  return status.ok() ? "" : "cannot copy the definitions: " + status.ToString();
}

std::string compact_definitions(RocksDb* open) {
  if (open == nullptr) return "the definitions cannot be written at the moment";
  rocksdb::CompactRangeOptions everything;
  everything.bottommost_level_compaction = rocksdb::BottommostLevelCompaction::kForce;
  auto status = open->db->Flush({});
  if (status.ok()) status = open->db->CompactRange(everything, nullptr, nullptr);
  // The second of these removes the obsolete files before it returns.
  if (status.ok()) status = open->db->DisableFileDeletions();
  if (status.ok()) status = open->db->EnableFileDeletions();
  return status.ok() ? "" : "cannot compact the definitions: " + status.ToString();
}

Result<StoredDefinitions, StoreFailure> read_definitions(RocksDb& open, bool keep_all) {
  const std::string& directory = open.db->GetName();
  StoredDefinitions stored;
  std::string format;
  const auto status = open.db->Get({}, definition_keys::kFormat, &format);
  if (!status.ok() && !status.IsNotFound()) return definitions_read_failure(directory, status);
  if (status.ok() && format != kDefinitionsFormat && format != kFirstDefinitionsFormat)
    return definitions_of_another_version(directory, "format version", format);
  uint64_t count = 0;
  uint32_t sum = 0;
  rocksdb::ReadOptions once;
  once.fill_cache = false;
  const std::unique_ptr<rocksdb::Iterator> it(open.db->NewIterator(once));
  for (it->SeekToFirst(); it->Valid(); it->Next(), ++count) {
    const std::string_view key = it->key().ToStringView(), value = it->value().ToStringView();
    // A start raises the version while the inventory with the last fingerprint still exists.
    sum = add_to_fingerprint(add_to_fingerprint(sum, key),
                             key == definition_keys::kFormat ? kFirstDefinitionsFormat : value);
    if (key.starts_with(definition_keys::kPrefix)) {
      if (keep_all) stored.all.emplace_back(key.substr(1), value);
    } else if (key == definition_keys::kFormat) {
      stored.has_format = true;
      stored.has_current_format = value == kDefinitionsFormat;
    } else if (key == definition_keys::kWritten && value.empty()) {
      stored.ever_written = true;
    } else if (key == definition_keys::kQueueId && value.size() == sizeof(uint64_t)) {
      stored.next_queue_id = load_be<uint64_t>(as_bytes(value).data());
    } else {
      return definitions_of_another_version(directory, "an unknown entry with the key", key);
    }
  }
  if (!it->status().ok()) return definitions_read_failure(directory, it->status());
  stored.sequence = open.db->GetLatestSequenceNumber();
  stored.fingerprint = std::to_string(count) + "-" + std::to_string(sum);
  return stored;
}

Result<void, StoreFailure> visit_replicated_definitions(
    RocksDb& open, const std::function<void(std::string_view key, std::string_view value)>& visit,
    const std::function<void()>& on_begun) {
  rocksdb::ReadOptions once;
  once.fill_cache = false;
  const std::unique_ptr<rocksdb::Iterator> it(open.db->NewIterator(once));
  on_begun();
  for (it->SeekToFirst(); it->Valid(); it->Next()) {
    if (is_replicated_key(it->key().ToStringView()))
      visit(it->key().ToStringView(), it->value().ToStringView());
  }
  if (!it->status().ok()) return definitions_read_failure(open.db->GetName(), it->status());
  return {};
}

Result<StoredDefinitions, StoreFailure> read_definitions(const RocksOptions& options) {
  const auto opened = read_definitions_db(options);
  if (!opened) return opened.error();
  if (!*opened) return StoredDefinitions{};
  auto stored = read_definitions(**opened, true);
  // Earlier releases stored the text of a read error in place of the fingerprint.
  const bool known = !options.fingerprint.empty() && !options.fingerprint.starts_with("unreadable");
  if (!stored || !known || stored->fingerprint == options.fingerprint) return stored;
  return StoreFailure{StoreError::damaged,
                      "the definitions in " + options.directory +
                          " have changed since the last stop (fingerprint then: " +
                          options.fingerprint + "); fingerprint now: " + stored->fingerprint};
}

}  // namespace tarry
