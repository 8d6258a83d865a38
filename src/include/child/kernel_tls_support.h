// kernel_tls_support.h: whether the kernel can encrypt client connections (ssl_ktls). Used at startup and by `check`.
#pragma once

#include "config/config.h"

#include <string>

namespace pgbalancer {

// Returns why kernel TLS cannot be used, or "" if it can, or if the configuration does not ask for it.
std::string kernel_tls_obstacle(const Config &config);

} // namespace pgbalancer
