// settings_stamp.h: tells whether a server's configuration files may have changed, without parsing them.
//
// Each query of pg_file_settings parses the files, and the server logs a line for each absent include_if_exists file.
// So a periodic reader asks for the stamp first, and reads the view only if the stamp has changed.
#pragma once

#include <string_view>

namespace pgbalancer {

// SQL for a superuser. The result changes with each successful reload, each ALTER SYSTEM, and each edit of a file that
// has a setting in force. A file's time has only whole seconds, so the text of postgresql.auto.conf counts too.
inline constexpr std::string_view kSettingsStamp =
    "SELECT concat(extract(epoch FROM pg_conf_load_time()), "
    "sha256(pg_read_binary_file('postgresql.auto.conf', 0, 65536, true)), "
    "string_agg(concat(' ', file.size, ' ', file.change), '' ORDER BY path)) "
    "FROM (SELECT sourcefile FROM pg_settings UNION VALUES (current_setting('config_file')), ('postgresql.auto.conf')) "
    "paths (path), pg_stat_file(path, true) file";

} // namespace pgbalancer
