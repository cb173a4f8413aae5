#include "http/api/proven_answer.h"

#include <algorithm>
#include <array>

#include "tarrymq/runtime/lead_check.h"

namespace tarry::http {
namespace {

constexpr std::array<std::string_view, 5> kPartsOfTheProcess = {"auth", "backup", "cluster",
                                                                "connections", "drain"};

class ProvenSink final : public Responder::Sink {
 public:
  ProvenSink(LeadCheck& check, std::shared_ptr<Request> request, Responder responder)
      : check_(check), request_(std::move(request)), responder_(std::move(responder)) {}

  void deliver(Response response) override {
    // Callers take the 404 of a DELETE to mean that the object is gone for good.
    const bool promises =
        response.status < 300 || (response.status == 404 && request_->method == Method::del);
    if (!promises) return responder_.send(std::move(response));
    check_.when_led_after(mark_, [to = responder_, answer = std::move(response)]() mutable {
      to.send(std::move(answer));
    });
  }
  void run_later(std::function<void()> work) override { responder_.go_on_later(std::move(work)); }
  bool abandoned() const override { return responder_.abandoned(); }
  void hold(std::shared_ptr<void> place) override { responder_.hold(std::move(place)); }

 private:
  LeadCheck& check_;
  const LeadCheck::Mark mark_ = check_.mark();
  const std::shared_ptr<Request> request_;
  const Responder responder_;
};

}  // namespace

bool is_about_the_process(const Request& request) {
  return std::ranges::count(kPartsOfTheProcess, request.segments.at(1)) > 0;
}

Responder prove_lead_first(LeadCheck& check, std::shared_ptr<Request> request,
                           Responder responder) {
  if (is_about_the_process(*request)) return responder;
  return Responder(std::make_shared<ProvenSink>(check, std::move(request), std::move(responder)));
}

}  // namespace tarry::http
