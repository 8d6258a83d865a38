#include "cli/commands.h"

#include "cli/migration/translation.h"
#include "cli/setup/installation.h"
#include "common/edited_file.h"
#include "common/random.h"
#include "config/config_loader.h"
#include "main/process/named_files.h"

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

constexpr int kImportFailed = 1;
constexpr int kImportRefused = 2;

constexpr const char *kImportHelp =
    R"(pgbalancer import [OPTION]... FILE > pgbalancer.conf

Converts a pgpool.conf or a pgbouncer.ini to a pgbalancer configuration. The command also reads pool_passwd and
pool_hba.conf, or userlist.txt. Differences are reported on standard error.
See "Moving from pgpool-II or pgbouncer" in QUICK_START.md.

  --output-directory=DIR  write pgbalancer.conf, pool_passwd and pool_hba.conf to DIR. Without this option, the new
                          configuration refers to the existing password and rule files.
  --accept=NAME           drop this unsupported parameter, although security or data may depend on it

Exit code: 0 success, 2 the import was refused and nothing was written.
)";

struct ImportWords {
    ImportRequest request;
    bool help = false;
};

Result<ImportWords> parse_import(std::span<const std::string> words) {
    constexpr std::string_view kAccept = "--accept=";
    constexpr std::string_view kDirectory = "--output-directory=";
    const auto failure = [](std::string why) { return Error{std::move(why)}; };
    ImportWords parsed;
    std::vector<std::string> files;
    for (const std::string &word : words) {
        if (word == "-h" || word == "--help") {
            parsed.help = true;
            return parsed;
        }
        if (word.starts_with(kAccept)) {
            parsed.request.accepted.push_back(word.substr(kAccept.size()));
        } else if (word.starts_with(kDirectory) && word.size() > kDirectory.size()) {
            parsed.request.directory = std::filesystem::absolute(word.substr(kDirectory.size())).lexically_normal();
        } else if (word.starts_with('-')) {
            return failure("unknown option " + word);
        } else {
            files.push_back(word);
        }
    }
    if (files.size() != 1) {
        return failure("import takes one file, a pgpool.conf or a pgbouncer.ini");
    }
    parsed.request.path = files.front();
    return parsed;
}

std::string fresh_secret() {
    std::array<unsigned char, 33> bytes{};
    random_bytes(bytes);
    return base64_encode({reinterpret_cast<const char *>(bytes.data()), bytes.size()});
}

struct Group {
    RemarkKind kind;
    const char *title;
};
constexpr Group kGroups[] = {
    {RemarkKind::changed, "Changed"}, {RemarkKind::dropped, "Dropped as not needed"},
    {RemarkKind::lost, "Lost"},       {RemarkKind::to_do, "To do"},
    {RemarkKind::refused, "Refused"},
};

// Prints the remarks of one kind. Remarks with the same text are merged.
void print_group(const Group &group, const std::vector<ImportRemark> &remarks) {
    std::vector<std::pair<std::string, std::string>> texts; // each text, and its subjects
    for (const ImportRemark &remark : remarks) {
        if (remark.kind != group.kind) {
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
        fprintf(stderr, "%s:\n", group.title);
    }
    for (const auto &[text, subjects] : texts) {
        fprintf(stderr, "  %s\n    %s\n", subjects.c_str(), text.c_str());
    }
}

void print_report(const ImportedConfiguration &made) {
    for (const Group &group : kGroups) {
        print_group(group, made.remarks);
    }
}

// Refuses the import if the configuration names an unusable file, which would make `pgbalancer check` fail.
void check_files_of(ImportedConfiguration &made, const std::string &path) {
    const ConfigLoad load = load_config_text(made.text, path);
    const auto errors = load.config ? check_named_files(*load.config).errors : std::vector<std::string>();
    for (const std::string &error : errors) {
        made.remarks.push_back(
            {.kind = RemarkKind::refused, .subject = "a file named in the configuration", .text = error});
        made.refused = true;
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

    std::string configuration() const { return directory_ + "/pgbalancer.conf"; }
    void keep() { written_.clear(); }

    Status write(const ImportedConfiguration &made) {
        if (mkdir(directory_.c_str(), 0755) != 0 && errno != EEXIST) {
            return Error{directory_ + ": " + strerror(errno)};
        }
        Status written = write_new(configuration(), made.text);
        if (written && made.pool_passwd) {
            written = write_new(directory_ + "/pool_passwd", made.pool_passwd->view());
        }
        if (written && made.pool_hba) {
            written = write_new(directory_ + "/pool_hba.conf", *made.pool_hba);
        }
        return written;
    }

  private:
    Status write_new(const std::string &path, std::string_view text) {
        const Status written = access(path.c_str(), F_OK) == 0 ? Status(Error{"the file already exists"})
                                                               : replace_edited_file(path, text);
        if (!written) {
            return Error{path + ": " + written.error().message};
        }
        written_.push_back(path);
        return Ok{};
    }

    std::string directory_;
    std::vector<std::string> written_;
};

int fail(const std::string &text) {
    fprintf(stderr, "pgbalancer: %s\n", text.c_str());
    return kImportFailed;
}

} // namespace

int run_import(std::span<const std::string> words) {
    auto parsed = parse_import(words);
    if (!parsed) {
        fprintf(stderr, "pgbalancer: %s\nTry \"pgbalancer import --help\".\n", parsed.error().message.c_str());
        return kImportRefused;
    }
    if (parsed->help) {
        fputs(kImportHelp, stdout);
        return 0;
    }
    ImportRequest &request = parsed->request;
    request.fresh_secret = fresh_secret();
    const auto usual = understand_configuration(request.path, "");
    if (const auto owner = find_service_owner(usual ? usual->config.work_dir : "")) {
        request.account = owner->name;
        request.may_write = [owner = *owner](const std::string &directory) { return may_write(owner, directory); };
    }
    auto made = import_configuration(request);
    if (!made) {
        return fail(made.error().message);
    }
    ImportedFiles files(request.directory);
    if (const Status written = made->refused || request.directory.empty() ? Ok{} : files.write(*made); !written) {
        return fail(written.error().message);
    }
    check_files_of(*made, request.directory.empty() ? request.path : files.configuration());
    print_report(*made);
    if (made->refused) {
        fprintf(stderr, "No configuration was written.\n");
        return kImportRefused;
    }
    files.keep();
    if (!request.directory.empty()) {
        return 0;
    }
    if (made->has_secrets) {
        fprintf(stderr,
                "The configuration contains passwords. Let only pgbalancer's account read the file (chmod 600).\n");
    }
    fputs(made->text.c_str(), stdout);
    return fflush(stdout) == 0 ? 0 : fail(std::string("could not write to standard output: ") + strerror(errno));
}

} // namespace pgbalancer
