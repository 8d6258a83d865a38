// auth_records.h: reads the non-empty lines of pool_hba and pool_ident, together with those of included files.
//
// `include FILE`, `include_if_exists FILE` and `include_dir DIRECTORY` each take a whole line. @FILE in place of a name
// adds all names in that file to the field. As in PostgreSQL, paths are relative to the including file, and files nest
// at most ten deep. Reading blocks on the disk if the given AuthFiles does.
#pragma once

#include "child/login/auth_file.h"
#include "child/login/auth_hba_lexer.h"
#include "common/result.h"

#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

struct AuthRecord {
    std::string file;
    int line = 0;     // number of the record's first line
    std::string text; // the text as written, with continuation lines joined
    std::vector<HbaField> fields;
    bool unterminated = false; // see HbaFields
    std::string error = {};    // why the line is unusable, usually a failed include; empty if it is usable

    std::string place() const { return file + ":" + std::to_string(line); }
};

// Access to included files.
class AuthFiles {
  public:
    struct Text {
        std::string text;
        std::string error; // empty if the file was read
        bool missing = false;
    };
    virtual ~AuthFiles() = default;
    virtual Text read(const std::string &path) = 0;
    // Returns the names of the files in a directory, in any order.
    virtual Result<std::vector<std::string>> list(const std::string &directory) = 0;
};

// Reads included files from the file system.
class AuthFilesOnDisk final : public AuthFiles {
  public:
    Text read(const std::string &path) override;
    Result<std::vector<std::string>> list(const std::string &directory) override;
};

// Warns about names that look right but will not match a client's: invalid UTF-8, or with a special Unicode space.
void check_encoding(const AuthRecord &record, FileProblems &problems);

// `name` is the path of the file that `text` came from.
std::vector<AuthRecord> read_auth_records(std::string_view text, const std::string &name, AuthFiles &files);

} // namespace pgbalancer
