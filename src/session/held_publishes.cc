#include "session/held_publishes.h"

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

std::string HeldPublishes::spill_to(std::shared_ptr<BodyFile> file) {
  files_.push_back(std::move(file));
  return std::exchange(newest_, {});
}

void HeldPublishes::load(std::string piece) {
  files_.pop_front();
  loaded_ = std::move(piece);
  taken_bytes_ = 0;
}

std::optional<HeldPublishes::Publish> HeldPublishes::take() {
  taken_body_.reset();
  if (taken_bytes_ == loaded_.size()) {
    std::string().swap(loaded_);
    taken_bytes_ = 0;
    if (count_ == 0 || !files_.empty()) return {};
    loaded_.swap(newest_);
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
