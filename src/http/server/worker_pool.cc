#include "http/server/worker_pool.h"

#include <exception>
#include <utility>

#include "tarrymq/runtime/log.h"

namespace tarry::http {
namespace {

class PoolSink final : public Responder::Sink {
 public:
  PoolSink(Responder responder, std::shared_ptr<WorkerThread> threads)
      : responder_(std::move(responder)), threads_(std::move(threads)) {}

  void deliver(Response response) override {
    if (response.rest) {
      response.rest = [rest = std::move(response.rest), threads = threads_](Responder to) mutable {
        const Responder next(std::make_shared<PoolSink>(std::move(to), threads));
        next.go_on_later([rest = std::move(rest), next] { rest(next); });
      };
    }
    responder_.send(std::move(response));
  }
  /// An exception releases the request's responder, which answers 500.
  void run_later(std::function<void()> work) override {
    // The work may answer at once on a worker, and that destroys this sink.
    const std::shared_ptr<WorkerThread> threads = threads_;
    threads->run([work = std::move(work)] {
      try {
        work();
      } catch (const std::exception& error) {
        log_for("http")->error("a request failed with an exception: {}", error.what());
      }
    });
  }
  bool abandoned() const override { return responder_.abandoned(); }
  void hold(std::shared_ptr<void> place) override { responder_.hold(std::move(place)); }

 private:
  const Responder responder_;
  const std::shared_ptr<WorkerThread> threads_;
};

}  // namespace

Responder WorkerPool::adopt(Responder responder) {
  return Responder(std::make_shared<PoolSink>(std::move(responder), threads_));
}

}  // namespace tarry::http
