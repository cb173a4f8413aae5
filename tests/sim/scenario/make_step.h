#pragma once

#include <initializer_list>

#include "sim/scenario/scenario.h"

namespace tarry::scenario {

struct OptionValue {
  OptionValue(Option name, int number = 1) : option(name), value(number) {}
  OptionValue(Verdict verdict) : OptionValue(Option::verdict, static_cast<int>(verdict)) {}
  Option option;
  int value;
};

/// Makes a step for a written scenario. The operator acts if no client can, and otherwise `actor`.
inline Step step(Action action, int queue = 0, std::initializer_list<OptionValue> options = {},
                 int actor = 0) {
  Step made;
  made.action = action;
  made.actor = action >= Action::list_waiting ? kOperator : actor;
  made.queue = queue;
  for (const OptionValue& one : options) made.set(one.option, one.value);
  return made;
}

}  // namespace tarry::scenario
