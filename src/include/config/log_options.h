// log_options.h: extracts the log settings of a Config for log_configure(). Any process, at its start and after a
// reload. In the foreground, log_keep_standard_error() overrides the destination.
#pragma once

#include "common/log.h"
#include "config/config.h"

namespace pgbalancer {

inline LogOptions log_options(const Config &config) {
    LogOptions options;
    options.destination = config.log_destination;
    options.file = config.log_file;
    if (config.log_destination == LogDestination::standard_error) {
        options.file = config.work_dir + "/pgbalancer.log"; // a daemon has no other standard error
    }
    options.level = config.log_min_messages;
    return options;
}

} // namespace pgbalancer
