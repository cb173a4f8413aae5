#pragma once

#include <memory>
#include <string>
#include <utility>

#include "tarrymq/queue/queue_requests.h"
#include "tarrymq/runtime/body.h"
#include "tarrymq/runtime/bytes.h"

namespace tarry {

/// A copy of a publish with all that it points to, so that it can be given to queues in later
/// turns.
class OwnedPublish {
 public:
  explicit OwnedPublish(const PublishRequest& original)
      : request(original),
        route_(as_text(original.route)),
        header_(as_text(original.header)),
        body_(as_text(original.body.bytes())) {
    request.route = as_bytes(route_);
    request.header = as_bytes(header_);
    request.body = as_bytes(body_);
    if (original.body.in_file()) set_file(original.body.file().shared_from_this());
    if (original.origin) request.origin = &(origin_ = *original.origin);
  }
  OwnedPublish(const OwnedPublish&) = delete;
  OwnedPublish& operator=(const OwnedPublish&) = delete;

  void set_file(std::shared_ptr<BodyFile> file) {
    file_ = std::move(file);
    request.body = Body(*file_);
  }

  PublishRequest request;

 private:
  const std::string route_, header_, body_;
  std::shared_ptr<BodyFile> file_;
  Origin origin_;
};

}  // namespace tarry
