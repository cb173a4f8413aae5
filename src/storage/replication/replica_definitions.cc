#include "storage/replication/replica_definitions.h"

#include <rocksdb/write_batch.h>

#include "storage/replication/set_aside.h"
#include "storage/rocksdb/definition_reader.h"
#include "storage/rocksdb/rocks_check.h"
#include "storage/rocksdb/rocks_stores_db.h"

namespace tarry {

ReplicaDefinitions::ReplicaDefinitions(RocksOptions options, const StoredDefinitions& found)
    : options_(std::move(options)),
      exists_(found.has_format),
      sequence_(found.sequence),
      batch_(std::make_unique<rocksdb::WriteBatch>()) {}

ReplicaDefinitions::~ReplicaDefinitions() {
  // A store opens faster without a log to replay. After an error it replays the log.
  if (write().empty() && db_) (void)db_->db->Flush({});
}

void ReplicaDefinitions::begin_batch() {
  batch_->Clear();
  (void)batch_->PutLogData(kAfterSyncNote);  // memory only
}

std::string ReplicaDefinitions::open() {
  if (db_) return {};
  auto opened = open_definitions_db(options_, !exists_);
  if (!opened) return opened.error().text;
  db_ = std::move(*opened);
  exists_ = true;
  begin_batch();
  (void)batch_->Put(definition_keys::kFormat, kDefinitionsFormat);
  return commit();
}

std::string ReplicaDefinitions::commit() {
  rocksdb::WriteOptions how;
  how.sync = true;  // at every durability level, because the batch may reserve queue ids
  const rocksdb::Status status = db_->db->Write(how, batch_.get());
  begin_batch();
  if (status.ok()) {
    sequence_ = db_->db->GetLatestSequenceNumber();
    return {};
  }
  db_.reset();  // RocksDB can leave a log that has failed only by opening anew.
  return "cannot write to " + options_.directory + ": " + status.ToString();
}

std::string ReplicaDefinitions::begin_comparison(ChangeFrameWriter& holdings) {
  comparing_ = true;
  if (std::string failure = open(); !failure.empty()) return failure;
  begin_batch();
  DefinitionDigests digests;
  const auto read = visit_replicated_definitions(
      *db_, [&](std::string_view key, std::string_view value) { digests.add(key, value); });
  if (!read) return read.error().text;
  holdings.add({.kind = ChangeKind::holds_definitions}, std::as_bytes(std::span(digests.sums)));
  holdings.send();
  return {};
}

/// The removal of a deleted queue's segments follows, and must not be durable before its deletion.
std::string ReplicaDefinitions::end_comparison() {
  comparing_ = false;
  return write();
}

Applied ReplicaDefinitions::apply(const Change& change, ByteSpan payload) {
  if (change.kind == ChangeKind::replace_buckets) {
    if (payload.size() != DefinitionDigests::kBuckets || !comparing_)
      return malformed_change("a bad list of definitions");
    const auto read = visit_replicated_definitions(*db_, [&](std::string_view key, auto) {
      if (payload[DefinitionDigests::bucket_of(key)] != std::byte{0}) (void)batch_->Delete(key);
    });
    return read ? Applied{} : disk_problem(read.error().text);
  }
  bool has_definition = false;
  while (!payload.empty()) {
    const auto one = take_definition_change(payload);
    if (!one || !is_replicated_key(one->key) ||
        (one->key == definition_keys::kQueueId && one->value &&
         one->value->size() != sizeof(uint64_t)))
      return malformed_change("a bad change of definitions");
    (void)(one->value ? batch_->Put(one->key, *one->value) : batch_->Delete(one->key));
    has_definition |= one->key != definition_keys::kQueueId;
  }
  if (has_definition) (void)batch_->Put(definition_keys::kWritten, "");
  return {};
}

std::string ReplicaDefinitions::set_aside(FileSystem& files, const std::string& data_dir) {
  if (!db_) return "the definitions are not open";
  return set_definitions_aside(files, data_dir,
                               std::bind_front(checkpoint_definitions, std::ref(*db_)));
}

std::function<std::string()> ReplicaDefinitions::compaction() {
  return [db = db_] { return compact_definitions(db.get()); };
}

std::string ReplicaDefinitions::write() {
  return comparing_ || !db_ || batch_->Count() == 0 ? "" : commit();
}

}  // namespace tarry
