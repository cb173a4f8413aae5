#include "session/publish/held_publishes.h"

#include <algorithm>
#include <utility>

namespace tarry {
namespace {

/// Precedes the route, header and body of a publish. It is as long as the head of a record, so a
/// commit frees as much disk space as it fills.
struct HeldHead {
  uint64_t route_bytes, header_bytes, body_bytes;
  uint32_t body_in_file, mandatory;
};

}  // namespace

void HeldPublishes::add(const Publish& publish) {
  const ByteSpan body = publish.body.bytes();
  const HeldHead head{publish.route.size(), publish.header.size(), body.size(),
                      publish.body.in_file(), publish.mandatory};
  for (ByteSpan part : {std::as_bytes(std::span(&head, 1)), publish.route, publish.header, body})
    newest_.append(as_text(part));
  if (publish.body.in_file()) bodies_.push_back(publish.body.file().shared_from_this());
  ++count_;
}

void HeldPublishes::spill(BodyFiles& disk,
                          const std::function<void(BodyFile&, std::string)>& write) {
  // Files grow with the transaction, so that it has few of them. They stay small enough for a
  // commit to free disk space while it fills some.
  constexpr uint64_t kFileBytesMax = 8u << 20;
  const std::string bytes = std::exchange(newest_, {});
  for (std::string_view rest = bytes; !rest.empty();) {
    if (files_.empty() || files_.back().written == files_.back().file->size()) {
      const uint64_t size =
          std::max<uint64_t>(rest.size(), std::min(spilled_bytes_ / 2, kFileBytesMax));
      files_.push_back({disk.create(static_cast<uint32_t>(size), {.uncommitted = true})});
    }
    Spilled& last = files_.back();
    const std::string_view part = rest.substr(0, last.file->size() - last.written);
    rest.remove_prefix(part.size());
    last.written += part.size();
    spilled_bytes_ += part.size();
    write(*last.file, std::string(part));
  }
}

void HeldPublishes::read_more(Shard& shard, std::function<void(BodyFile::Read)> done) const {
  constexpr size_t kReadBytes = 128u << 10;
  files_.front().file->read(shard, files_.front().read, kReadBytes, std::move(done));
}

void HeldPublishes::load(const std::string& bytes) {
  loaded_.erase(0, std::exchange(taken_bytes_, 0));
  loaded_ += bytes;
  files_.front().read += bytes.size();
  if (files_.front().read == files_.front().written) files_.pop_front();
}

bool HeldPublishes::next_is_loaded() const {
  HeldHead head{};
  const size_t there = loaded_.size() - taken_bytes_;
  if (there < sizeof head) return false;
  std::memcpy(&head, loaded_.data() + taken_bytes_, sizeof head);
  return there >= sizeof head + head.route_bytes + head.header_bytes + head.body_bytes;
}

std::optional<HeldPublishes::Publish> HeldPublishes::take() {
  taken_body_.reset();
  if (!next_is_loaded()) {
    if (!files_.empty()) return {};
    std::exchange(newest_, {}).swap(loaded_);
    taken_bytes_ = spilled_bytes_ = 0;
    if (count_ == 0) return {};
  }
  const auto next = [this](size_t bytes) {
    return as_bytes(loaded_).subspan(std::exchange(taken_bytes_, taken_bytes_ + bytes), bytes);
  };
  HeldHead head{};
  std::memcpy(&head, next(sizeof head).data(), sizeof head);
  Publish publish{next(head.route_bytes), next(head.header_bytes), next(head.body_bytes),
                  head.mandatory != 0};
  if (head.body_in_file != 0) {
    taken_body_ = std::move(bodies_.front());
    bodies_.pop_front();
    publish.body = Body(*taken_body_);
  }
  --count_;
  return publish;
}

}  // namespace tarry
