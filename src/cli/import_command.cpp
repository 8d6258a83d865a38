// import_command.cpp: `pgbalancer import`: converts a pgpool.conf or a pgbouncer.ini (see migration/README.md), reports
// the differences, and prints the result or writes it to a directory.
#include "cli/commands.h"
#include "cli/migration/translation.h"
#include "cli/setup/config_files.h"
#include "common/files.h"
#include "common/options.h"
#include "common/passwords.h"
#include "config/config_loader.h"
#include "main/service.h"

#include <algorithm>
#include <array>
#include <cerrno>
#include <cstdio>
#include <cstring>
#include <filesystem>
#include <sys/stat.h>
#include <unistd.h>
#include <utility>
#include <vector>

namespace pgbalancer {

namespace {

constexpr int kImportRefused = 2;

constexpr const char *kImportHelp =
    R"(pgbalancer import [OPTION]... FILE > pgbalancer.conf

Converts a pgpool.conf or a pgbouncer.ini to a pgbalancer configuration. The command also reads pool_passwd and
pool_hba.conf, or userlist.txt. Differences are reported on standard error.
See IMPORTING.md in the manual.

  --output-directory=DIR  write pgbalancer.conf, pool_passwd and pool_hba.conf to DIR. Without this option, the new
                          configuration refers to the existing password and rule files.
  --accept=NAME           continue although this parameter is lost or incomplete; security or data may depend on it

Exit code: 0 success, 2 the import was refused and nothing was written.
)";

Status parse_import(std::span<const std::string> words, ImportRequest &request, bool &help) {
    const auto add_accepted = [&](const std::string &name) -> Status {
        request.accepted.push_back(name);
        return Ok{};
    };
    const auto store_directory = [&](const std::string &directory) -> Status {
        if (directory.empty()) {
            return Error{"unknown option --output-directory="};
        }
        request.directory = std::filesystem::absolute(directory).lexically_normal();
        return Ok{};
    };
    const OptionSpec options[] = {
        {"accept", 0, OptionValue::after_equals, add_accepted},
        {"output-directory", 0, OptionValue::after_equals, store_directory},
        {"help", 'h', OptionValue::none, store_constant(help, true), true},
    };
    int files = 0;
    Status read = read_exact_options(words, options, [&](const std::string &word) -> Status {
        request.path = word;
        files++;
        return word.starts_with('-') ? make_error("unknown option {}", word) : Status(Ok{});
    });
    if (read && !help && files != 1) {
        return Error{"import takes one file, a pgpool.conf or a pgbouncer.ini"};
    }
    return read;
}

std::string random_key() {
    std::array<unsigned char, 33> bytes{};
    random_bytes(bytes);
    return base64_encode({reinterpret_cast<const char *>(bytes.data()), bytes.size()});
}

// Prints the remarks of one kind. Remarks with the same text are merged.
void print_remarks(RemarkKind kind, const char *title, const std::vector<ImportRemark> &remarks) {
    std::vector<std::pair<std::string, std::string>> texts; // each text, and its subjects
    for (const ImportRemark &remark : remarks) {
        if (remark.kind != kind) {
            continue;
        }
        const auto known = std::ranges::find(texts, remark.text, &std::pair<std::string, std::string>::first);
        if (known == texts.end()) {
            texts.emplace_back(remark.text, remark.subject);
        } else {
            known->second += ", " + remark.subject;
        }
    }
    if (!texts.empty()) {
        fprintf(stderr, "%s:\n", title);
    }
    for (const auto &[text, subjects] : texts) {
        fprintf(stderr, "  %s\n    %s\n", subjects.c_str(), text.c_str());
    }
}

// Refuses the import if the configuration names an unusable file, which would make `pgbalancer check` fail.
void check_imported_files(ImportedConfiguration &imported, const std::filesystem::path &path) {
    const ConfigLoad load = load_config_text(imported.text, path);
    auto errors = load.config ? check_named_files(*load.config).errors : std::vector<std::string>();
    // An import that is already refused has not written its copies.
    std::erase_if(errors, [&](const std::string &error) {
        const auto names = [&](const char *copy) { return error.contains((path.parent_path() / copy).string()); };
        return imported.refused &&
               ((imported.pool_passwd && names("pool_passwd")) || (imported.pool_hba && names("pool_hba.conf")));
    });
    for (const std::string &error : errors) {
        imported.remarks.push_back(
            {.kind = RemarkKind::refused, .subject = "a file named in the configuration", .text = error});
        imported.refused = true;
    }
}

// The files written to --output-directory. The destructor removes them unless keep() was called.
class ImportedFiles {
  public:
    explicit ImportedFiles(std::string directory) : directory_(std::move(directory)) {}
    ~ImportedFiles() {
        for (const std::string &path : written_) {
            unlink(path.c_str());
        }
    }
    ImportedFiles(const ImportedFiles &) = delete;
    ImportedFiles &operator=(const ImportedFiles &) = delete;

    std::string configuration() const {
        return directory_ + (directory_.ends_with('/') ? "" : "/") + "pgbalancer.conf";
    }
    void keep() { written_.clear(); }

    Status write(const ImportedConfiguration &imported) {
        if (mkdir(directory_.c_str(), 0755) != 0 && errno != EEXIST) {
            return make_error("{}: {}", directory_, strerror(errno));
        }
        Status written = write_new(configuration(), imported.text);
        if (written && imported.pool_passwd) {
            written = write_new(directory_ + "/pool_passwd", imported.pool_passwd->view());
        }
        if (written && imported.pool_hba) {
            written = write_new(directory_ + "/pool_hba.conf", *imported.pool_hba);
        }
        return written;
    }

  private:
    Status write_new(const std::string &path, std::string_view text) {
        const Status written = access(path.c_str(), F_OK) == 0 ? Status(Error{"the file already exists"})
                                                               : replace_edited_file(path, text);
        if (!written) {
            return make_error("{}: {}", path, written.error().message);
        }
        written_.push_back(path);
        return Ok{};
    }

    std::string directory_;
    std::vector<std::string> written_;
};

} // namespace

int run_import(const CommandLine &line) {
    ImportRequest request;
    bool help = false;
    if (const Status parsed = parse_import(line.arguments, request, help); !parsed) {
        return report_usage_error(parsed.error(), "import --help");
    }
    if (help) {
        fputs(kImportHelp, stdout);
        return 0;
    }
    request.random_key = random_key();
    const auto defaults = parse_existing_config("pgbalancer.conf", "");
    if (const auto owner = find_service_owner(defaults ? defaults->config.work_dir : "")) {
        request.account = owner->name;
        request.may_write = [owner = *owner](const std::string &directory) { return may_write(owner, directory); };
    }
    auto imported = import_configuration(request);
    if (!imported) {
        return report_error(imported.error());
    }
    ImportedFiles files(request.directory);
    if (const Status written = imported->refused || request.directory.empty() ? Ok{} : files.write(*imported);
        !written) {
        return report_error(written.error());
    }
    check_imported_files(*imported, files.configuration());
    print_remarks(RemarkKind::changed, "Changed", imported->remarks);
    print_remarks(RemarkKind::dropped, "Dropped as not needed", imported->remarks);
    print_remarks(RemarkKind::lost, "Lost", imported->remarks);
    print_remarks(RemarkKind::to_do, "To do", imported->remarks);
    print_remarks(RemarkKind::refused, "Refused", imported->remarks);
    if (imported->refused) {
        fprintf(stderr, "No configuration was written.\n");
        return kImportRefused;
    }
    files.keep();
    if (!request.directory.empty()) {
        return 0;
    }
    if (imported->has_secrets) {
        fprintf(stderr,
                "The configuration contains passwords. Let only pgbalancer's account read the file (chmod 600).\n");
    }
    fputs(imported->text.c_str(), stdout);
    return fflush(stdout) == 0 ? 0
                               : report_error(make_error("could not write to standard output: {}", strerror(errno)));
}

} // namespace pgbalancer
