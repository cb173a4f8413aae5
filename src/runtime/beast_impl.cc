// Beast's own code, compiled once (BOOST_BEAST_SEPARATE_COMPILATION) for http and cluster.
#include <boost/beast/src.hpp>
