#pragma once

#include <cstdint>
#include <memory>
#include <span>
#include <string>
#include <vector>

#include "queue/core/json_field.h"
#include "queue/core/queue_context.h"
#include "tarrymq/runtime/body.h"

namespace tarry {

/// Reads the JSON fields of a group's key from a body that is in a file, one piece in each turn.
/// It belongs to the queue's shard, and a read that is under way keeps it alive.
class FileFields : public std::enable_shared_from_this<FileFields> {
 public:
  FileFields(std::shared_ptr<const FlowSettings> settings, uint64_t message, BodyFile& file);

  uint64_t message() const { return message_; }
  enum class Progress : uint8_t {
    reading,  ///< A turn follows when the next piece is there.
    failed,   ///< The next call tries again.
    done,
  };
  Progress advance(QueueContext& queue);
  /// Has one entry for each source of the kind `json`.
  std::span<const JsonField> fields() const { return fields_; }

 private:
  void take(BodyFile::Read read);

  const std::shared_ptr<const FlowSettings> settings_;  // The fields point to its paths.
  const uint64_t message_;
  const std::shared_ptr<BodyFile> file_;
  std::vector<JsonField> fields_;
  std::string failure_;
  size_t offset_ = 0;
  bool reading_ = false;
};

}  // namespace tarry
