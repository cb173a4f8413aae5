#include "sim/days/score.h"

#include <fmt/core.h>

#include <set>

#include "sim/days/model_queue.h"
#include "tarrymq/monitor/monitor.h"
#include "unit/http/fake_management.h"

namespace tarry::sim::days {
namespace {

constexpr uint64_t kSurveyMs = 5 * kSecond, kLookMs = 10 * kMinute;

struct Exchanges : http_test::FakeExchangeOperations {
  std::vector<ExchangeInfo> list(const Scope&) override { return all; }
  std::vector<ExchangeInfo> all;
};

/// A broker whose queues are models. Each has an exchange of the same name, which is its number.
class Days {
 public:
  Days(uint64_t seed, uint64_t queues, uint64_t days, Score& score) : seed_(seed), score_(score) {
    Random random(seed);
    broker_.exchanges = exchanges_;
    broker_.permission_list.push_back({"", "/", ".*", ".*", ".*"});
    queues_.reserve(queues);
    for (uint64_t i = 0; i < queues; ++i) {
      queues_.emplace_back(draw_plan(random, days), random.next());
      broker_.queue_list.push_back(http_test::make_queue("/", std::to_string(i)));
      broker_.queue_list.back().id = i + 1;
      ExchangeInfo& exchange = exchanges_->all.emplace_back();
      exchange.vhost = "/";
      exchange.name = std::to_string(i);
    }
    book_.open({}, kBegin, kBegin);
  }

  void pass_second(uint64_t now_ms) {
    for (ModelQueue& queue : queues_) queue.pass_second(now_ms);
    if (now_ms % kSurveyMs != 0) return;
    broker_.overview_info.now_ms = now_ms;
    broker_.cause_list.clear();
    for (size_t i = 0; i < queues_.size(); ++i)
      queues_[i].show(broker_.queue_list[i], exchanges_->all[i], broker_.cause_list);
    const monitor::IncidentBook::Survey survey{true, now_ms};
    look(true, [&](const monitor::Concern& concern) { book_.see(survey, concern); });
    book_.finish(survey);
    for (auto one = book_.next_untold(0); one; one = book_.next_untold(one->id)) {
      book_.set_told(one->id, one->news(), true);
      if (one->needs_action())
        told_.try_emplace(one->id, Told{now_ms}).first->second.incident = *one;
    }
    if (now_ms % kLookMs == 0) compare_overview();
  }

  void judge() {
    for (const monitor::Incident& one : book_.list(SIZE_MAX, &monitor::Incident::needs_action))
      told_[one.id].incident = one;
    for (size_t i = 0; i < queues_.size(); ++i) {
      std::vector<const Told*> own;
      for (const auto& [id, told] : told_) {
        if (name_of(told.incident) == std::to_string(i)) own.push_back(&told);
      }
      judge_queue(i, own);
    }
  }

 private:
  struct Told {
    uint64_t at_ms = 0;
    monitor::Incident incident{};  // as it was last seen
  };

  template <class Finding>
  static const std::string& name_of(const Finding& one) {
    return one.queue.empty() ? one.subject : one.queue;
  }

  void look(bool learns, monitor::TakeConcern take) {
    monitor::find_queue_concerns(
        monitor_, {{.user = "", .unrestricted = true}, "", learns},
        [](const auto& work) { work(); }, std::move(take), [](const auto&) {});
  }

  void compare_overview() {
    std::set<std::string> red, open;
    look(false, [&](const monitor::Concern& one) {
      if (one.needs_action) red.insert(name_of(one));
    });
    const auto lasts = [](const monitor::Incident& one) {
      return one.needs_action() && one.ended_ms == 0;
    };
    for (const monitor::Incident& one : book_.list(SIZE_MAX, lasts)) open.insert(name_of(one));
    ++score_.looks;
    score_.disagreements += red != open;
  }

  void report(size_t queue, uint64_t at_ms, const std::string& what) {
    score_.findings.push_back(fmt::format("seed {}, queue {}, minute {}: {} ({})", seed_, queue,
                                          (at_ms - kBegin) / kMinute, what,
                                          plan_text(queues_[queue].plan())));
  }

  void judge_queue(size_t queue, const std::vector<const Told*>& own) {
    const std::vector<Planted>& planted = queues_[queue].planted();
    for (const Planted& one : planted) {
      if (one.ended_ms != 0) judge_trouble(queue, one, own);
    }
    for (const Told* told : own) {
      const auto covers = [told](const Planted& one) {
        return one.began_ms != 0 && told->at_ms >= one.began_ms &&
               (one.healed_ms == 0 || told->at_ms <= one.healed_ms + kMinute);
      };
      if (told->at_ms < kBegin + kDay || std::ranges::any_of(planted, covers)) continue;
      ++score_.false_alarms;
      report(queue, told->at_ms, "false alarm " + told->incident.kind + ": " + told->incident.text);
    }
  }

  void judge_trouble(size_t queue, const Planted& one, const std::vector<const Told*>& own) {
    const auto fault = static_cast<size_t>(one.trouble.fault);
    Score::OfFault& sum = score_.faults.at(fault);
    ++sum.planted;
    const Told* first = nullptr;
    for (const Told* told : own) {
      if (told->at_ms < one.began_ms || told->at_ms > one.ended_ms) continue;
      if (!first || told->at_ms < first->at_ms) first = told;
      ++sum.messages;
    }
    if (first) {
      ++sum.while_it_lasted;
      sum.in_time += first->at_ms <= one.deadline_ms;
      sum.delays_ms.push_back(first->at_ms - std::min(first->at_ms, one.first_harm_ms));
    }
    if (!first || first->at_ms > one.deadline_ms) {
      report(queue, one.began_ms,
             fmt::format(
                 "{} at {} % {}", kFaultNames[fault], one.trouble.percent,
                 first ? fmt::format("was {} s late", (first->at_ms - one.deadline_ms) / kSecond)
                       : "was missed: " + one.trouble.cause));
    }
    if (first && one.trouble.fault == Fault::outage && !queues_[queue].plan().delays_ms.empty())
      judge_story(queue, one, first->incident);
  }

  void judge_story(size_t queue, const Planted& one, const monitor::Incident& incident) {
    constexpr uint64_t kSlackMs = 10 * kSecond;
    const uint64_t dead = std::max(incident.died, incident.letters);
    const bool cause = incident.cause == one.trouble.cause;
    const bool beginning = incident.began_ms + kSlackMs >= one.first_harm_ms &&
                           incident.began_ms <= one.first_harm_ms + kSlackMs;
    ++score_.outages;
    score_.right_causes += cause;
    score_.right_beginnings += beginning;
    score_.right_deaths += dead == one.deaths;
    if (cause && beginning && dead == one.deaths) return;
    report(queue, one.began_ms,
           fmt::format("'{}' with {} deaths is told as '{}' with {}, and {} s late",
                       one.trouble.cause, one.deaths, incident.cause, dead,
                       static_cast<int64_t>(incident.began_ms - one.first_harm_ms) / 1000));
  }

  const uint64_t seed_;
  Score& score_;
  http_test::FakeManagement broker_;
  const std::shared_ptr<Exchanges> exchanges_ = std::make_shared<Exchanges>();
  monitor::Monitor monitor_{broker_};
  // A small book is quicker, and still has room for the open incidents.
  monitor::IncidentBook book_{400, monitor_.settings.incident_quiet_ms};
  std::vector<ModelQueue> queues_;
  std::map<uint64_t, Told> told_;  // by the id of the incident
};

}  // namespace

Score::OfFault Score::total() const {
  OfFault all;
  for (const OfFault& one : faults) {
    all = {all.planted + one.planted, all.in_time + one.in_time,
           all.while_it_lasted + one.while_it_lasted, all.messages + one.messages};
  }
  return all;
}

std::string Score::text() const {
  std::string out = fmt::format("{:<14}{:>9}{:>9}{:>9}{:>10}{:>11}\n", "trouble", "planted",
                                "in time", "at all", "messages", "median s");
  const auto add = [&out](const char* name, OfFault one) {
    std::ranges::sort(one.delays_ms);
    out += fmt::format("{:<14}{:>9}{:>9}{:>9}{:>10}{:>11}\n", name, one.planted, one.in_time,
                       one.while_it_lasted, one.messages,
                       one.delays_ms.empty()
                           ? ""
                           : std::to_string(one.delays_ms[one.delays_ms.size() / 2] / kSecond));
  };
  for (size_t i = 0; i < faults.size(); ++i) add(kFaultNames[i], faults[i]);
  add("all", total());
  return out +
         fmt::format(
             "false alarms: {} in {} queue-days\n"
             "of {} outages with a cause, {} have that, {} their beginning and {} their deaths\n"
             "the overview and the timeline differed at {} of {} looks\n",
             false_alarms, queue_days, outages, right_causes, right_beginnings, right_deaths,
             disagreements, looks);
}

void play_days(uint64_t seed, uint64_t queues, uint64_t days, Score& score) {
  Days broker(seed, queues, days, score);
  for (uint64_t now_ms = kBegin + kSecond; now_ms <= kBegin + days * kDay; now_ms += kSecond)
    broker.pass_second(now_ms);
  broker.judge();
  score.queue_days += queues * (days - 1);
}

}  // namespace tarry::sim::days
