// translation.h: converts a pgpool.conf or a pgbouncer.ini to a pgbalancer configuration.
//
// A Translation writes lines and remarks to a Draft. For pgpool-II, config/foreign_parameters.h lists how each
// parameter is converted; those that need more than renaming have a Conversion in pgpool.cpp. src/config reads a
// pgbouncer.ini. Reads the file, its includes and the password files that it names; writes nothing.
#pragma once

#include "common/passwords.h"
#include "common/result.h"
#include "config/foreign_parameters.h"

#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

struct ImportRequest {
    std::string path;
    std::vector<std::string> accepted; // parameters whose loss the user accepts (--accept)
    // The output directory, which also gets its own pool_passwd and pool_hba.conf. If empty, only the configuration is
    // made, and it refers to the original files.
    std::string directory;
    std::string random_key;                                      // used as wd_authkey if the source has no usable key
    std::string account;                                         // the account that will run pgbalancer
    std::function<bool(const std::string &directory)> may_write; // whether that account may create files there
};

enum class RemarkKind : uint8_t { changed, dropped, lost, to_do, refused };

struct ImportRemark {
    RemarkKind kind;
    std::string subject; // the setting with its file and line; never contains a secret
    std::string text;
};

struct ImportedConfiguration {
    std::string text; // the text of the new configuration
    std::optional<SecretText> pool_passwd;
    std::optional<std::string> pool_hba;
    std::vector<ImportRemark> remarks;
    bool has_secrets = false; // `text` contains a password or key
    bool refused = false;     // a remark has the kind `refused`, so the result must not be used
};

// Returns an error if the file cannot be read, is a userlist.txt, or is a pgpool.conf without settings. Other mistakes
// in the file become remarks.
Result<ImportedConfiguration> import_configuration(const ImportRequest &request);

struct ForeignSetting {
    std::string name;
    std::string value;
    std::string location; // "file:line"

    bool is_on() const;
    // Returns "file:line: name = value" for messages, with a secret value hidden.
    std::string describe() const;
};

// The settings of a pgpool.conf. If a name is set twice, the last line wins.
class ForeignSettings {
  public:
    void add(ForeignSetting setting);
    template <class Condition> void remove_if(Condition condition) { std::erase_if(list_, condition); }

    const std::vector<ForeignSetting> &list() const { return list_; }
    // Finds a setting by name, ignoring case. Returns null if it is not set.
    const ForeignSetting *find(std::string_view name) const;
    const ForeignSetting *find_nonempty(std::string_view name) const; // also null if the value is empty
    std::string value(std::string_view name, std::string_view fallback = {}) const;
    bool is_on(std::string_view name, bool fallback = false) const;
    // Returns, in ascending order, the numbers N for which nameN is set and not empty.
    std::vector<int> numbers(std::string_view name) const;

  private:
    std::vector<ForeignSetting> list_;
};

// Whether two values of a parameter mean the same, such as "off" and "0".
bool same_value(std::string_view a, std::string_view b);

// Whether pgpool-II has encrypted the secret with its AES key.
inline bool is_aes_secret(std::string_view secret) { return secret.starts_with("AES"); }

// The users of a pool_passwd or a userlist.txt, with their secrets in pool_passwd's notation.
class PasswordList {
  public:
    // Parses the text of either a pool_passwd or a userlist.txt.
    // As in pgbouncer, a userlist.txt ends at its first malformed line.
    static PasswordList parse(std::string_view text);

    void add(std::string user, SecretText secret);
    // Returns the user's secret, which is empty if the user has none. Returns null if there is no such user.
    const SecretText *find(std::string_view user) const;
    // Returns the user's plain password, or nullopt if the list does not have it in plain form.
    std::optional<SecretText> password_of(std::string_view user) const;
    // Returns the first user whose plain password is known, or an empty string.
    std::string first_with_password() const;
    // Returns the users whose secret meets the condition.
    std::vector<std::string> users_where(bool (*condition)(std::string_view secret)) const;

    // Returns the text of a pool_passwd. Omits users without a secret and users with an AES-encrypted one.
    SecretText text() const;

  private:
    struct User {
        std::string name;
        SecretText secret;
    };
    std::vector<User> users_;
    std::map<std::string, size_t, std::less<>> positions_; // in users_, by name
};

struct DraftLine {
    std::string name;
    std::string value;
    std::string why;    // why the setting differs from the source; empty if it is unchanged
    std::string origin; // the parameter's name in the source
    std::string subject;
    bool is_renamed = false; // only the name has changed
};

// The configuration while it is being built: its lines in any order, and remarks about them.
class Draft {
  public:
    explicit Draft(std::span<const std::string> accepted) : accepted_(accepted) {}

    // Adds a setting with its original name and value.
    void copy(const ForeignSetting &setting);
    // Adds a setting that keeps its meaning under another name.
    void rename(std::string name, std::string value, const ForeignSetting &setting);
    // Adds a changed setting. `setting` is its source, or null if that was unset. `why` becomes a comment on the line.
    void set(std::string name, std::string value, std::string why, const ForeignSetting *setting);

    void remark(RemarkKind kind, std::string subject, std::string text);
    // Refuses the import, unless the user has accepted the loss of `name`: then only adds a remark and returns true.
    bool refuse(std::string_view name, std::string subject, std::string text);
    void refuse(const ForeignSetting &setting, std::string text) {
        refuse(setting.name, setting.describe(), std::move(text));
    }

    bool is_refused() const;
    std::vector<DraftLine> &lines() { return lines_; }
    const std::vector<ImportRemark> &remarks() const { return remarks_; }

  private:
    std::span<const std::string> accepted_;
    std::vector<DraftLine> lines_;
    std::vector<ImportRemark> remarks_;
};

// Writes the settings in the manual's order, and omits those that merely repeat a default. An invalid line is refused,
// or left out if the user accepts its loss. `path` is the future location of the file, from which relative paths start.
// Returns an empty string if the configuration does not load.
std::string write_configuration(Draft &draft, const std::string &path, const std::string &source, int own_number);

struct Translation {
    const ImportRequest &request;
    ForeignProgram program;
    std::string directory; // where the source's relative paths start
    int workers;           // the default number of workers (num_init_children) on this machine
    ForeignSettings in;
    Draft out;
    PasswordList passwords = {};
    int own_number = -1; // this pgbalancer's watchdog number if found by its address, else -1
    std::optional<SecretText> pool_passwd = std::nullopt; // see ImportedConfiguration
    std::optional<std::string> pool_hba = std::nullopt;

    // Makes a path absolute.
    std::string absolute(std::string_view path) const;
    // Returns the connections per worker that give at least `connections` in total, limited to the range 1 to 10000.
    std::string connections_per_worker(int connections) const;
};

// The conversion of one parameter. `convert` is called once, even if the parameter is unset; if it is null, another
// entry's function handles the parameter. A name that ends in '*' matches all names with that prefix.
struct Conversion {
    std::string_view name;
    void (*convert)(Translation &);
};

// Converts every parameter: by its Conversion if it has one, or else as foreign_parameters.h says.
void translate(Translation &translation, std::span<const Conversion> conversions);

// Converts one setting as foreign_parameters.h says.
void translate_by_table(Translation &translation, const ForeignSetting &setting);

inline constexpr int kMaxIncludeDepth = 10;

// Reads a file that the source names. Returns nullopt if the file is missing or unreadable.
std::optional<SecretText> read_source_file(const std::string &path);

// Sets log_file to `path`. Keeps the default log destination if pgbalancer may not write to that directory.
void use_log_file(Translation &translation, const std::string &path, const ForeignSetting *setting);
// Sets unix_socket_directories to those directories of `setting` that pgbalancer may write to.
void use_socket_directories(Translation &translation, const ForeignSetting &setting);

// Sets pool_hba_file to the rules in `path`. Uses a copy if there is an output directory and the rules refer to no
// other files. Returns false if the file cannot be read.
bool use_client_rules(Translation &translation, const std::string &path, const ForeignSetting *setting);

// Whether one of the client rules names one of these methods.
bool has_rule_with(std::string_view rules, std::initializer_list<std::string_view> methods);

// These parse the text and its includes, and convert every parameter. Mistakes in the text become refusals in the
// draft. translate_pgpool() returns false if the text has no settings.
bool translate_pgpool(Translation &translation, std::string_view text);
void translate_pgbouncer(Translation &translation, std::string_view text);

} // namespace pgbalancer
