#pragma once

#include <deque>
#include <optional>
#include <vector>

#include "links/run.h"

namespace tarry::links {

/// The ways on which a webhook can reach a receiver, and which of them work. There is one for each
/// URL, and a spare one through the proxy that the broker's variables name.
class Routes {
 public:
  struct Route {
    const LinkUri* url = nullptr;
    DialTarget server;
    Route* spare_of = nullptr;
    bool reached = false;  // It has had a connection in this run.
    bool down = false, forbidden = false;
    std::string error{};  // why its latest request was not sent

    // While it is down, a connection without a request finds out when it is back.
    std::unique_ptr<SocketPlace> probe_place{};
    std::unique_ptr<Dialer> probe{};
    int64_t probe_ms = 0;  // when the latest began or ended
  };
  /// The routes on which one request could not be sent.
  using Tried = std::vector<const Route*>;

  /// It fails the run if no route can ever work.
  explicit Routes(Run& run);

  /// Returns one of the best routes that are left, each in its turn, or null.
  Route* choose(const Tried& tried);
  bool has_any(const Tried& tried) const;
  /// Reports whether choose() could return `route`.
  bool is_good(const Route& route, const Tried& tried) const;
  /// Reports whether a route other than `route` is left that is not known to be down.
  bool has_other(const Route& route, const Tried& tried) const;
  /// Says why a request could be sent on none of them.
  std::string failure(const Tried& tried) const;
  /// A link probes only if it has begun a request lately, which was at `used_ms`.
  void probe(int64_t now_ms, int64_t used_ms);

 private:
  std::string add(const LinkUri& url);
  int best_rank(const Tried& tried) const;

  Run& run_;
  std::deque<Route> routes_;
  size_t next_ = 0;
};

}  // namespace tarry::links
