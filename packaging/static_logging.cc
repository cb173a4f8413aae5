// The parts of spdlog and fmt that tarrymqctl refers to, because Debian has no archives of them.
// Their shared libraries would also load the C++ library.
#define FMT_HEADER_ONLY
#define SPDLOG_DISABLE_DEFAULT_LOGGER
#include <spdlog/common-inl.h>
#include <spdlog/details/backtracer-inl.h>
#include <spdlog/details/log_msg-inl.h>
#include <spdlog/details/log_msg_buffer-inl.h>
#include <spdlog/details/os-inl.h>
#include <spdlog/details/periodic_worker-inl.h>
#include <spdlog/details/registry-inl.h>
#include <spdlog/logger-inl.h>
#include <spdlog/pattern_formatter-inl.h>
#include <spdlog/sinks/base_sink-inl.h>
#include <spdlog/sinks/sink-inl.h>
#include <spdlog/spdlog-inl.h>

template class spdlog::sinks::base_sink<std::mutex>;

// An inline function is compiled only if something refers to it.
std::string (*tarry_kept_vformat)(fmt::string_view, fmt::format_args) = &fmt::vformat;
