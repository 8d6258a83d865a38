// altered_setting.h: a server's entry for one setting in postgresql.auto.conf, which ALTER SYSTEM writes.
#pragma once

#include "failover/workbench.h"

#include <optional>
#include <string>

namespace pgbalancer {

using AlteredValue = std::optional<std::string>; // nullopt if the file has no entry for the setting

Result<AlteredValue> altered_value(Workbench &bench, int node, const std::string &name);

// Writes the entry, or removes it if `value` is nullopt. Does not reload the server.
Status alter_setting(Workbench &bench, int node, const std::string &name, const AlteredValue &value);

Status reload_server(Workbench &bench, int node);

} // namespace pgbalancer
