// hba_file.h: reads the text of pool_hba and pool_ident, with the files that they include, and splits it into lines,
// fields and tokens (PostgreSQL manual, "The pg_hba.conf File").
//
// Blanks separate fields, and commas separate the tokens of a field. '#' begins a comment. A backslash at the end of a
// line joins it to the next. Quoted text may contain blanks, commas and '#', and is never a keyword. Inside quotes, a
// doubled quote stands for one quote.
//
// `include FILE`, `include_if_exists FILE` and `include_dir DIRECTORY` each take a whole line. @FILE in place of a name
// adds all names in that file to the field. As in PostgreSQL, paths are relative to the including file, and files nest
// at most ten deep. Reading blocks on the disk: it happens at start, at reload and in `check`, never for a connection.
#pragma once

#include "common/passwords.h"
#include "common/result.h"

#include <cstddef>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

inline constexpr size_t kMaxAuthFileBytes = 64 * 1024 * 1024;

// "path:line: what is wrong", in the order of the file. A file with errors is not used; warnings are only logged.
struct FileProblems {
    std::vector<std::string> errors;
    std::vector<std::string> warnings;
};

// Reads pool_passwd or pool_hba. Returns nullopt and adds one error if the file is unreadable, is not a regular file or
// exceeds 64 MiB. `mode` receives the file's permission bits, without group read permission if root owns the file.
std::optional<SecretText> read_auth_file(const std::string &path, unsigned &mode, FileProblems &problems);

struct HbaToken {
    std::string text;
    bool quoted = false; // the token begins with a quote, so it is never a keyword

    bool is(std::string_view keyword) const { return !quoted && text == keyword; }
};

using HbaField = std::vector<HbaToken>; // at least one token, unless the field names an empty @file

struct HbaFields {
    std::vector<HbaField> fields; // empty for a blank line or a comment
    bool unterminated = false;    // a quote is not closed; as in PostgreSQL, its token is the rest of the line
};
HbaFields split_hba_line(std::string_view line);

// A non-empty line.
struct AuthRecord {
    std::string file;
    int line = 0;     // number of the record's first line
    std::string text; // the text as written, with continuation lines joined
    std::vector<HbaField> fields;
    bool unterminated = false; // see HbaFields
    std::string error = {};    // why the line is unusable, usually a failed include; empty if it is usable

    std::string location() const { return fmt::format("{}:{}", file, line); }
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
