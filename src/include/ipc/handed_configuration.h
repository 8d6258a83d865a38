// handed_configuration.h: how a child loads the configuration that the supervisor sends it on a reload.
#pragma once

#include "common/unique_fd.h"
#include "config/config_loader.h"
#include "ipc/control_channel.h"

#include <optional>
#include <string>

namespace pgbalancer {

// Loads the configuration from the sealed memfd `text`. The supervisor has validated it, so failure is unexpected: this
// function then logs it, sends reload_refused and returns nullopt. `path` is as in load_config_text().
std::optional<ConfigLoad> receive_configuration(const UniqueFd &text, const std::string &path, ControlChannel &control);

} // namespace pgbalancer
