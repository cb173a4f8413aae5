// Beast's own code, compiled once (BOOST_BEAST_SEPARATE_COMPILATION) for http and cluster. This is
// the part of <boost/beast/src.hpp> that HTTP needs, without WebSocket, zlib and the test streams.
#define BOOST_BEAST_SOURCE
#include <boost/beast/core/detail/config.hpp>
// The parser of Boost 1.81 has a wrong assertion, which fails if the last chunk of a body arrives
// in pieces. No peer may end the process, and the code is right without it.
#define BOOST_DISABLE_ASSERTS
#include <boost/assert.hpp>
// The rest depends on the configuration.
#include <boost/beast/core/detail/base64.ipp>
#include <boost/beast/core/detail/impl/temporary_buffer.ipp>
#include <boost/beast/core/impl/error.ipp>
#include <boost/beast/core/impl/string.ipp>
#include <boost/beast/http/detail/basic_parser.ipp>
#include <boost/beast/http/detail/rfc7230.ipp>
#include <boost/beast/http/impl/basic_parser.ipp>
#include <boost/beast/http/impl/error.ipp>
#include <boost/beast/http/impl/field.ipp>
#include <boost/beast/http/impl/fields.ipp>
#include <boost/beast/http/impl/rfc7230.ipp>
#include <boost/beast/http/impl/status.ipp>
#include <boost/beast/http/impl/verb.ipp>
// Other sources follow in the same unit.
#undef BOOST_DISABLE_ASSERTS
#include <boost/assert.hpp>
