// translation.h: the shared state and helpers of the functions that convert parameters, and the default conversion of
// all other parameters. Pure, except for reading the files that the source configuration names.
#pragma once

#include "cli/migration/draft.h"
#include "cli/migration/foreign_settings.h"
#include "cli/migration/password_list.h"

#include <optional>
#include <span>
#include <string>
#include <string_view>

namespace pgbalancer {

struct Translation {
    const ImportRequest &request;
    ForeignProgram program;
    std::string directory; // the directory of the source file
    int workers;           // the default number of workers (num_init_children) on this machine
    ForeignSettings in;
    Draft out;
    PasswordList passwords = {};
    int own_number = -1; // this pgbalancer's watchdog number if found by its address, else -1
    std::optional<SecretText> pool_passwd = std::nullopt; // see ImportedConfiguration
    std::optional<std::string> pool_hba = std::nullopt;

    // Makes a path absolute. A relative path starts from the source file's directory.
    std::string absolute(std::string_view path) const;
    // Returns the connections per worker that give at least `connections` in total, limited to the range 1 to 10000.
    std::string share_of(int connections) const;
};

// The conversion of one parameter. `treat` is called once, even if the parameter is unset; if it is null, another
// entry's function handles the parameter. A name that ends in '*' matches all names with that prefix.
struct Treatment {
    std::string_view name;
    void (*treat)(Translation &);
};

// Converts every parameter: by its treatment if it has one, or else as foreign_parameters.h says.
void translate(Translation &translation, std::span<const Treatment> treatments);

// Converts one setting as foreign_parameters.h says.
void translate_plainly(Translation &translation, const ForeignSetting &setting);

inline constexpr int kDeepestInclude = 10;

// Reads a file that the source names. Returns nullopt if the file is missing or unreadable.
std::optional<SecretText> read_beside(const std::string &path);

// Sets log_file to `path`. Keeps the default log destination if pgbalancer may not write to that directory.
void use_log_file(Translation &translation, const std::string &path, const ForeignSetting *setting);
// Sets unix_socket_directories to those directories of `setting` that pgbalancer may write to.
void use_socket_directories(Translation &translation, const ForeignSetting &setting);

// Sets pool_hba_file to the rules in `path`. Uses a copy if there is an output directory and the rules refer to no
// other files. Returns false if the file cannot be read.
bool use_client_rules(Translation &translation, const std::string &path, const ForeignSetting *setting);

} // namespace pgbalancer
