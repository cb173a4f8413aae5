#pragma once

#include <vector>

#include "http/api/common.h"
#include "tarrymq/queue/stream.h"

namespace tarry::http {

/// Reads a place in a stream from the field `key`. It fails the reader if the field is wrong, or if
/// it is missing and there is no fallback.
StreamPoint read_point(Context& context, BodyReader& reader, const char* key,
                       std::optional<StreamPoint::Kind> fallback = {});
/// Returns what read_point() reads as the same point.
Json point_json(const StreamPoint& point);
/// Returns the named readers and fed queues of a stream.
Listing reader_listing(std::vector<StreamReaderInfo> readers);
inline const char* reader_kind(const StreamReaderInfo& reader) {
  return reader.is_queue ? "queue" : "reader";
}

}  // namespace tarry::http
