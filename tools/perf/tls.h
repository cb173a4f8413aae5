#pragma once

#include <memory>
#include <string>

#include "tarrymq/io/tls_stream.h"

namespace tarry::perf {

/// Shakes hands on a socket that still blocks. `name` is the broker's, for its choice of a
/// certificate. The certificate is not checked: this loads a broker, it does not trust it.
std::unique_ptr<TlsStream> connect_tls(int fd, const std::string& name);

}  // namespace tarry::perf
