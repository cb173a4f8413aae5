#pragma once

#include "tarrymq/settings/settings.h"

namespace tarry {

/// Returns the rows for etcd and the cluster. cluster_settings.cc checks their values.
std::vector<SettingRow> cluster_setting_rows();

}  // namespace tarry
