#include "tarrymq/runtime/sandbox_thread.h"

#include "tarrymq/runtime/process_memory.h"

namespace tarry {
namespace {

thread_local SandboxThread* current_sandbox = nullptr;

}  // namespace

SandboxThread::SandboxThread() {
  definitions_.set_size(process_memory.definitions.size());
  current_sandbox = this;
}

SandboxThread::~SandboxThread() { current_sandbox = nullptr; }

bool SandboxThread::is_current() { return current_sandbox != nullptr; }

MemoryPool& SandboxThread::definitions() {
  return current_sandbox != nullptr ? current_sandbox->definitions_ : process_memory.definitions;
}

void SandboxThread::match_process() {
  rest_.set(0);
  const uint64_t used = process_memory.definitions.used();
  rest_.set(used - std::min(used, definitions_.used()));
}

}  // namespace tarry
