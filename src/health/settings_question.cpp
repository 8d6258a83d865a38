#include "health/settings_question.h"

#include "pgclient/connection.h"

#include <string_view>

namespace pgbalancer {

// Custom settings are not in pg_settings. They need no comparison: current_setting() of one goes to the primary, unless
// the session has set it. client_encoding is left out, because a reload does not change it in an open connection.
const char *const kSettingsQuestion =
    "SELECT s.name, s.setting, s.source FROM pg_catalog.pg_settings s WHERE s.name OPERATOR(pg_catalog.=) ANY ('{"
    // How values are read and written as text
    "TimeZone, DateStyle, IntervalStyle, timezone_abbreviations, extra_float_digits, bytea_output, "
    "lc_monetary, lc_numeric, lc_time, xmlbinary, xmloption, array_nulls, quote_all_identifiers, "
    // What a statement means
    "search_path, default_text_search_config, standard_conforming_strings, backslash_quote, transform_null_equals, "
    // Which rows a statement can see
    "row_security, gin_fuzzy_search_limit, lo_compat_privileges, restrict_nonsystem_relation_kind}')";

ServerSettings read_settings_answer(const PGresult &answer) {
    ServerSettings settings;
    if (PQresultStatus(&answer) != PGRES_TUPLES_OK || PQnfields(&answer) != 3) {
        settings.refusal = result_error(answer);
        return settings;
    }
    for (int row = 0; row < PQntuples(&answer); row++) {
        const char *name = PQgetvalue(&answer, row, 0);
        const std::string_view source = PQgetvalue(&answer, row, 2);
        if (source == "default" || source == "environment variable" || source == "configuration file" ||
            source == "command line" || source == "override") {
            settings.values[name] = PQgetvalue(&answer, row, 1);
        } else if (source != "global") { // "global" is ALTER ROLE ALL SET, which applies to every client on every node
            settings.hidden.emplace_back(name);
        }
    }
    return settings;
}

} // namespace pgbalancer
