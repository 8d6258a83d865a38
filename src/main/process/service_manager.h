// service_manager.h: reports pgbalancer's state to systemd (sd_notify(3)). Does nothing if NOTIFY_SOCKET is not set, or
// when built without libsystemd. Supervisor only.
#pragma once

#include <string>

namespace pgbalancer {

void notify_ready(const std::string &status);
void notify_reloading();
void notify_stopping();

} // namespace pgbalancer
