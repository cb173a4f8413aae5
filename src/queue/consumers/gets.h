#pragma once

#include <cstdint>
#include <optional>

#include "queue/consumers/settlement.h"
#include "queue/core/fifo.h"
#include "queue/flow/terms.h"

namespace tarry {

/// Answers basic.get, the peeks of the HTTP API and QueueHandle::read_header(), in the order in
/// which they came. A request waits while its message is read from the disk.
class Gets {
 public:
  struct Request {
    Requester from;
    uint64_t token = 0;
    bool no_ack = false;
    bool peek = false;   ///< It does not count as a delivery, and Flow does not apply.
    uint64_t asked_ms = 0;
    std::string host{};
    uint8_t syncs = 0;   ///< Flow::delivers_soon() uses these two.
    Ticket awaited = 0;
    std::optional<SettleRun> held{};  ///< If it is set, the request only reads this message.
  };

  Gets(QueueContext& queue, Lanes& lanes, Answers& answers, Expiry& expiry,
       WaitingMessages& waiting, Retries& retries, Settlement& settlement)
      : queue_(queue),
        lanes_(lanes),
        answers_(answers),
        expiry_(expiry),
        waiting_(waiting),
        retries_(retries),
        settlement_(settlement) {}

  bool empty() const { return requests_.empty(); }
  void add(const Request& request) { requests_.push_back(request); }
  /// Answers requests until one has to wait.
  void run();
  /// Answers all requests with this reply.
  void refuse_all(const QueueReply& reply);

 private:
  bool answer(Request& request);
  bool read_header(const Request& request, const SettleRun& held);
  Fetch find(Request& request, Pick& pick);
  void hand_out(const Request& request, Pick& pick);
  bool refuse_if_disk_fails(const Request& request);

  QueueContext& queue_;
  Lanes& lanes_;
  Answers& answers_;
  Expiry& expiry_;
  WaitingMessages& waiting_;
  Retries& retries_;
  Settlement& settlement_;
  Fifo<Request> requests_;
};

}  // namespace tarry
