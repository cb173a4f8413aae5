#include "broker/stored/formats.h"

namespace tarry {

Result<void, PeerError> check_format(const Core& core, uint32_t format, std::string_view what) {
  if (!core.options.cluster_format || core.options.cluster_format() >= format) return {};
  return PeerError::precondition_failed(std::string(what) +
                                        " need a newer format than the cluster uses: upgrade all "
                                        "nodes and run tarrymqctl cluster finish-upgrade");
}

}  // namespace tarry
