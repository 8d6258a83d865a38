// pgbouncer.h: the sections of pgbouncer.ini, and the conversion of parameters that need more than renaming.
#pragma once

#include "cli/migration/translation.h"

#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// A line of [databases] or [users]: a name and its settings.
struct PgbouncerEntry {
    std::string name; // "*" stands for all other names
    std::string place;
    ForeignSettings settings;
};

struct PgbouncerFile {
    std::vector<PgbouncerEntry> databases;
    std::vector<PgbouncerEntry> users;
    ForeignSettings general;
};

// Parses pgbouncer.ini and its includes. Errors become refusals in `out`.
PgbouncerFile read_pgbouncer(Draft &out, std::string_view text, const std::string &path);

void translate_pgbouncer(Translation &translation, std::string_view text);

// Converts servers and per-database and per-user settings (pgbouncer_databases.cpp). Must run before translate().
void translate_pgbouncer_entries(Translation &translation, const PgbouncerFile &file);

namespace pgbouncer_parameters { // pgbouncer_access.cpp

void learn_passwords(Translation &);
void health_checks(Translation &, const PgbouncerFile &file);
void client_logins(Translation &);
void asked_passwords(Translation &);
void password_file(Translation &);
void client_encryption(Translation &);
void server_encryption(Translation &);

} // namespace pgbouncer_parameters

} // namespace pgbalancer
