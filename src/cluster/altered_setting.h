// altered_setting.h: a server's entry for one setting in postgresql.auto.conf, which ALTER SYSTEM writes.
#pragma once

#include "cluster/workbench.h"

#include <optional>
#include <string>

namespace pgbalancer {

using AlteredValue = std::optional<std::string>; // nothing: the file has no entry

Result<AlteredValue> altered_value(Workbench &bench, int node, const std::string &name);

// Writes or removes the entry. The server is not reloaded.
Status alter_setting(Workbench &bench, int node, const std::string &name, const AlteredValue &value);

Status reload_server(Workbench &bench, int node);

} // namespace pgbalancer
