// Lets the thread sanitizer see the end of a wait for a latch or an atomic. libstdc++ comes without
// instrumentation, and its wait returns the value that it has loaded. Without that value, the
// instrumented caller loads it again. The linker's --wrap puts this function in between.
#include <atomic>

using WaitArguments = std::__detail::__wait_args_base;
using WaitResult = std::__detail::__wait_result_type;

WaitResult library_wait(const void* address, WaitArguments& arguments) asm(
    "__real__ZNSt8__detail11__wait_implEPKvRNS_16__wait_args_baseE");
WaitResult visible_wait(const void* address, WaitArguments& arguments) asm(
    "__wrap__ZNSt8__detail11__wait_implEPKvRNS_16__wait_args_baseE");

WaitResult visible_wait(const void* address, WaitArguments& arguments) {
  WaitResult result = library_wait(address, arguments);
  result._M_has_val = 0;
  return result;
}
