#pragma once

#include <string>

#include "broker/management/managers.h"

namespace tarry {

/// Declares a deleted queue again for the messages in its trash, with its arguments, overrides and
/// bindings, and with the rights of `login`. A queue that exists stays as it is, but with
/// `undoes_deletion` it gets the overrides or the bindings back if it has none. The answer says
/// what is missing, or is "".
void restore_deleted_queue(Core& core, const Login& login, const QueueIdentity& trash,
                           bool undoes_deletion, Answer<std::string> answer);

}  // namespace tarry
