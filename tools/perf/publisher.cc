#include "perf/publisher.h"

#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <utility>

#include "perf/process_stats.h"
#include "perf/wire.h"

namespace tarry::perf {
namespace {

constexpr size_t kBatchBytes = 128 * 1024;
constexpr size_t kNumberBytes = 8;
constexpr int kBatchesPerPump = 16;

}  // namespace

Publisher::Publisher(const Options& options, uint32_t index, uint64_t count, Counters& counters)
    : link_(options),
      counters_(counters),
      index_(index),
      window_(options.confirm_window),
      keys_(options.keys),
      topics_(options.exchange_type == "topic" ? options.queues : 0),
      keys_in_turn_(options.keys_in_turn),
      bare_(options.bare),
      plans_(options.planned ? std::optional(Delays::of_retry(options, 1)) : std::nullopt),
      count_(count),
      rate_(options.rate),
      numbered_(options.size_bytes >= kNumberBytes),
      stamped_(options.stamped) {
  if (window_ > 0) link_.call(85, 10, std::string(1, '\0'), 11);
  const auto message = encode_publish(options, index % options.queues, link_.frame_max());
  stride_ = message.bytes.size();
  blanks_ = message.blanks;
  batch_messages_ = std::max<uint64_t>(1, kBatchBytes / stride_);
  if (window_ > 0) batch_messages_ = std::min<uint64_t>(batch_messages_, window_);
  for (uint64_t i = 0; i < batch_messages_; ++i) batch_ += message.bytes;
  link_.make_asynchronous();
}

void Publisher::fill_blanks(uint64_t messages, int64_t now) {
  const auto unix_ms =
      static_cast<uint64_t>(std::chrono::ceil<std::chrono::milliseconds>(
                                std::chrono::system_clock::now().time_since_epoch())
                                .count());
  const uint64_t unix_seconds = unix_ms / 1000;
  for (uint64_t i = 0; i < messages; ++i) {
    char* message = batch_.data() + i * stride_;
    const uint64_t sequence = sequence_ + i, number = MessageNumber::make(index_, sequence);
    blanks_.identify(message, number, unix_seconds);
    if (numbered_) store64(message + blanks_.body, number);
    if (stamped_) store64(message + blanks_.body + kNumberBytes, static_cast<uint64_t>(now));
    if (keys_ > 0) store64(message + blanks_.key, MessageNumber::key(number, keys_, keys_in_turn_));
    if (plans_) store64(message + blanks_.eta, unix_ms + plans_->drawn_ms(number));
    if (topics_ > 0) {
      store_topic(message + blanks_.routing_key_end,
                  static_cast<uint32_t>((index_ + sequence) % topics_),
                  bare_ ? 0 : static_cast<uint32_t>(sequence));
    }
  }
}

bool Publisher::begin_batch(int64_t now) {
  if (began_ == 0) began_ = now;
  uint64_t n = std::min(batch_messages_, count_ - sequence_);
  if (window_ > 0) n = std::min(n, window_ - std::min<uint64_t>(window_, in_flight()));
  if (rate_ > 0) {
    auto allowed = static_cast<uint64_t>(static_cast<double>(now - began_) * 1e-9 * rate_) + 1;
    n = std::min(n, allowed - std::min(allowed, sequence_));
  }
  if (n == 0) return false;
  fill_blanks(n, now);
  sequence_ += n;
  if (window_ > 0) unconfirmed_.push_back({sequence_, now_ns()});
  batch_at_ = 0;
  batch_end_ = n * stride_;
  return true;
}

bool Publisher::send(int64_t now, bool may_begin_batches) {
  bool moved = false;
  for (int i = 0; i < kBatchesPerPump; ++i) {
    if (batch_at_ == batch_end_ && (!may_begin_batches || sequence_ >= count_ || !begin_batch(now)))
      break;
    size_t sent = link_.send_some({batch_.data() + batch_at_, batch_end_ - batch_at_});
    if (sent == 0) break;
    moved = true;
    batch_at_ += sent;
    if (batch_at_ == batch_end_)
      counters_.sent.fetch_add(batch_end_ / stride_, std::memory_order_relaxed);
  }
  return moved;
}

bool Publisher::read_confirms() {
  const uint64_t before = settled_to_;
  while (link_.receive() > 0) {
    const int64_t now = now_ns();
    each_frame(link_, [this, now](uint8_t type, std::string_view payload) {
      if (type != kMethodFrame) return;
      uint32_t key = load32(payload.data());
      if (key == kBasicAck || key == kBasicNack) {
        settle(load64(payload.data() + 4), (payload[12] & 1) != 0, key == kBasicAck, now);
      } else {
        Link::check_close(key, payload.substr(4));
      }
    });
    if (link_.drained()) break;
  }
  return settled_to_ != before;
}

void Publisher::time_confirms(uint64_t first_tag, uint64_t last_tag, int64_t now) {
  auto batch = std::ranges::lower_bound(unconfirmed_, first_tag, {}, &SentBatch::last_tag);
  for (; first_tag <= last_tag; ++batch) {
    const uint64_t end_tag = std::min(last_tag, batch->last_tag) + 1;
    counters_.confirm_times.record(now - batch->began_ns, end_tag - first_tag);
    first_tag = end_tag;
  }
}

void Publisher::settle(uint64_t tag, bool multiple, bool well, int64_t now) {
  uint64_t before = settled_to_ + settled_ahead_.size();
  if (tag <= settled_to_ || tag > sequence_ || settled_ahead_.contains(tag))
    die("received a confirm for a delivery tag that is not outstanding");
  // Each message is timed once, so a cumulative confirm skips those that were confirmed singly.
  uint64_t untimed = multiple ? settled_to_ + 1 : tag;
  for (auto ahead = settled_ahead_.lower_bound(untimed);
       ahead != settled_ahead_.end() && *ahead < tag; ++ahead) {
    time_confirms(untimed, *ahead - 1, now);
    untimed = *ahead + 1;
  }
  time_confirms(untimed, tag, now);
  if (multiple || tag == settled_to_ + 1) {
    settled_to_ = tag;
    settled_ahead_.erase(settled_ahead_.begin(), settled_ahead_.upper_bound(tag));
    while (!settled_ahead_.empty() && *settled_ahead_.begin() == settled_to_ + 1) {
      ++settled_to_;
      settled_ahead_.erase(settled_ahead_.begin());
    }
  } else {
    settled_ahead_.insert(tag);
  }
  while (!unconfirmed_.empty() && unconfirmed_.front().last_tag <= settled_to_)
    unconfirmed_.pop_front();
  uint64_t settled = settled_to_ + settled_ahead_.size() - before;
  (well ? counters_.confirmed : counters_.refused).fetch_add(settled, std::memory_order_relaxed);
}

Publishers make_publishers(const Options& options, uint32_t number, Counters& counters) {
  const bool endless = options.count == 0 && options.seconds > 0;
  Publishers publishers;
  for (uint32_t i = 0; i < number; ++i) {
    uint64_t share = options.count / number + (i < options.count % number);
    publishers.push_back(
        std::make_unique<Publisher>(options, i, endless ? UINT64_MAX : share, counters));
  }
  return publishers;
}

Filler::Filler(const Options& options)
    : publishers_(make_publishers(options, options.publishers, counters)),
      thread_([this] { run(); }) {}

Filler::~Filler() {
  stop_ = true;
  thread_.join();
}

bool Filler::wait(double seconds) const {
  const int64_t deadline = now_ns() + static_cast<int64_t>(seconds * 1e9);
  while (!done_ && now_ns() < deadline) ::usleep(1000);
  return done_;
}

void Filler::finish(double patience_seconds) const {
  for (uint64_t sent = counters.sent; !wait(patience_seconds);) {
    if (std::exchange(sent, counters.sent) == counters.sent)
      die("the broker has stopped taking messages");
  }
}

void Filler::run() {
  for (;;) {
    bool open = false, moved = false;
    for (auto& publisher : publishers_) {
      moved = publisher->pump(now_ns(), true) || moved;
      open = open || !publisher->sent_all() || !publisher->all_confirmed();
    }
    if (!open || stop_) break;
    if (!moved) ::usleep(200);
  }
  done_ = true;
}

}  // namespace tarry::perf
