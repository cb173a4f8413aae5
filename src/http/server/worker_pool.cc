#include "http/server/worker_pool.h"

#include <exception>
#include <utility>

#include "http/server/server_loop.h"
#include "tarrymq/runtime/log.h"

namespace tarry::http {
namespace {

thread_local bool is_in_pool_work = false;

/// An exception releases the request's responder, which answers 500.
Task pool_task(std::function<void()> work) {
  return [work = std::move(work)] {
    is_in_pool_work = true;
    try {
      work();
    } catch (const std::exception& error) {
      log_for("http")->error("a request failed with an exception: {}", error.what());
    }
    is_in_pool_work = false;
  };
}

class PoolSink final : public Responder::Sink {
 public:
  PoolSink(Responder responder, std::shared_ptr<WorkerThread> threads, WorkerPool::Help help)
      : responder_(std::move(responder)), threads_(std::move(threads)), help_(help) {}

  void deliver(Response response) override {
    if (response.rest) {
      response.rest = [rest = std::move(response.rest), threads = threads_,
                       help = help_](Responder to) mutable {
        const Responder next(std::make_shared<PoolSink>(std::move(to), threads, help));
        next.go_on_later([rest = std::move(rest), next] { rest(next); });
      };
    }
    responder_.send(std::move(response));
  }
  void run_later(std::function<void()> work) override {
    // The work may answer at once on another thread, and that destroys this sink.
    const std::shared_ptr<WorkerThread> threads = threads_;
    if (help_ == WorkerPool::Help::none) return threads->run(pool_task(std::move(work)));
    auto offer = [threads, work = std::move(work)]() mutable {
      ServerLoop::run(pool_task(std::move(work)), threads);
    };
    if (is_in_pool_work || ServerLoop::is_here()) return offer();
    Responder(responder_).go_on_later(std::move(offer));
  }
  bool abandoned() const override { return responder_.abandoned(); }
  void hold(std::shared_ptr<void> place) override { responder_.hold(std::move(place)); }

 private:
  const Responder responder_;
  const std::shared_ptr<WorkerThread> threads_;
  const WorkerPool::Help help_;
};

}  // namespace

Responder WorkerPool::adopt(Responder responder) {
  return Responder(std::make_shared<PoolSink>(std::move(responder), threads_, help_));
}

}  // namespace tarry::http
