// passphrase.h: gets the passphrase of ssl_key from ssl_passphrase_command, at startup.
#pragma once

#include "common/result.h"
#include "config/config.h"

namespace pgbalancer {

// If ssl_key is encrypted, runs the command, waits for it and stores the passphrase. Fails if the command fails.
Status learn_passphrase(Config &config);

} // namespace pgbalancer
