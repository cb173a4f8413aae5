#include "tarrymq/runtime/body.h"

#include <algorithm>
#include <utility>

namespace tarry {

void BodyFile::copy_to(Shard& shard, std::shared_ptr<BodyFile> copy,
                       std::function<void(const std::string&)> done, size_t offset) {
  constexpr size_t kPieceBytes = size_t{256} << 10;
  const size_t end = std::min<size_t>(offset + kPieceBytes, size());
  auto written = [self = shared_from_this(), &shard, copy, done, end](const std::string& failure) {
    if (!failure.empty() || end == self->size()) return done(failure);
    self->copy_to(shard, copy, done, end);
  };
  read(shard, offset, end - offset,
       [&shard, copy = std::move(copy), written = std::move(written)](Read piece) {
         if (!piece.failure.empty()) return written(piece.failure);
         copy->write(shard, std::move(piece.bytes), written);
       });
}

}  // namespace tarry
