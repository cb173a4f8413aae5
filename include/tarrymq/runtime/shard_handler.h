#pragma once

#include <utility>

namespace tarry {

/// If the calling thread is in its shard's wait, this takes the shard back. It blocks while another
/// thread runs a turn of that shard.
void end_shard_wait();

/// Every Asio handler on a shard's io_context must be wrapped in this. Asio calls the first handler
/// from within the wait, during which the thread does not own the shard's state.
template <class Handler>
auto shard_handler(Handler handler) {
  return [handler = std::move(handler)](const auto&... results) {
    end_shard_wait();
    handler(results...);
  };
}

}  // namespace tarry
