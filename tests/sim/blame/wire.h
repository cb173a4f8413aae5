#pragma once

#include <functional>
#include <memory>
#include <string>

#include "sim/sim_link.h"
#include "sim/text_sink.h"
#include "tarrymq/amqp/frame_decoder.h"
#include "tarrymq/amqp/frame_encoder.h"
#include "tarrymq/amqp/properties.h"

namespace tarry::sim::blame {

inline constexpr const char* kQueue = "jobs";

struct Delivery {
  uint64_t tag = 0, job = 0, count = 0;  // The count is x-delivery-count.
};

/// The client's end of a connection with one channel. A message's body is the number of its job.
class Wire {
 public:
  Wire(Broker& broker, Shard& shard, const SessionSettings& settings, const std::string& host,
       uint16_t port, const std::string& name)
      : link_(std::make_shared<SimLink>(broker, 0, shard, settings, SIZE_MAX,
                                        SimLink::Ends{[](uint64_t) {}, [] {}})) {
    link_->start({host, port, 5672, true});  // The user guest needs the mark of a loopback address.
    link_->write(kProtocolHeader);
    FieldTable table;
    if (!name.empty()) table.set("connection_name", FieldValue::text(name));
    const std::string encoded = table.encode();
    say(method::ConnectionStartOk{as_bytes(encoded), "PLAIN", {"\0guest\0guest", 12}, "en_US"}, 0);
    say(method::ConnectionTuneOk{0, kFrameBytes, 0}, 0);
    say(method::ConnectionOpen{"/"}, 0);
    say(method::ChannelOpen{});
  }

  std::function<void(Delivery)> on_delivery = [](Delivery) {};
  std::function<void()> on_empty = [] {};

  template <class M>
  void say(const M& method, uint16_t channel = 1) {
    TextSink sink;
    append_method(sink, channel, method);
    link_->write(sink.text);
  }

  void publish(uint64_t job, uint64_t group) {
    const std::string body = std::to_string(job);
    PropertiesBuilder properties;
    properties.headers.emplace().set("group", FieldValue::text("g" + std::to_string(group)));
    say(method::BasicPublish{"", kQueue});
    TextSink sink;
    append_content(sink, 1, as_bytes(properties.build(body.size())), as_bytes(body), kFrameBytes);
    link_->write(sink.text);
  }

  void close(bool channel_first) {
    if (channel_first) say(method::ChannelClose{200});
    say(method::ConnectionClose{200}, 0);
    is_leaving_ = true;
  }

  /// What has been written still arrives.
  void cut() {
    link_->arrive(SIZE_MAX);
    link_->cut();
    is_leaving_ = true;
  }

  bool ended() const { return link_->ended(); }

  /// Reads what has come, and sends what has been written. Returns false if there was neither.
  bool exchange() {
    const std::string input = link_->read();
    for (ByteSpan rest = as_bytes(input); !rest.empty() && !is_leaving_;) {
      const DecodedFrame frame = decode_frame(rest, kFrameBytes);
      if (frame.status != FrameStatus::frame) throw std::runtime_error("a frame is malformed");
      rest = rest.subspan(frame.total_bytes);
      if (frame.type == FrameType::method) on_method(*parse_method(frame.payload));
      if (frame.type == FrameType::header) on_header(*PropertiesView::parse(frame.payload));
      if (frame.type != FrameType::body) continue;
      incoming_.job = std::stoull(std::string(as_text(frame.payload)));
      on_delivery(incoming_);
    }
    return link_->arrive(SIZE_MAX) || !input.empty();
  }

 private:
  static constexpr uint32_t kFrameBytes = 4096;

  void on_method(const Method& any) {
    if (const auto* m = std::get_if<method::BasicDeliver>(&any)) incoming_ = {m->delivery_tag};
    if (const auto* m = std::get_if<method::BasicGetOk>(&any)) incoming_ = {m->delivery_tag};
    if (std::holds_alternative<method::BasicGetEmpty>(any)) on_empty();
    if (const auto* m = std::get_if<method::ChannelClose>(&any))
      throw std::runtime_error("the broker closes a channel: " + std::string(m->reply_text));
    if (const auto* m = std::get_if<method::ConnectionClose>(&any))
      throw std::runtime_error("the broker closes a connection: " + std::string(m->reply_text));
  }

  void on_header(const PropertiesView& view) {
    const FieldTable headers = *FieldTable::decode(view.headers);
    if (const auto* count = headers.find("x-delivery-count")) incoming_.count = *count->integer();
  }

  const std::shared_ptr<SimLink> link_;
  Delivery incoming_;
  bool is_leaving_ = false;
};

}  // namespace tarry::sim::blame
