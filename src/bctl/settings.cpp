#include "bctl/settings.h"

#include "common/api_socket.h"
#include "common/files.h"
#include "common/network.h"
#include "common/unique_fd.h"
#include "common/yaml.h"
#include "config.h"
#include "config/config_loader.h"

#include <algorithm>
#include <cerrno>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <fcntl.h>
#include <filesystem>
#include <sys/stat.h>
#include <unistd.h>

namespace pgbalancer::bctl {

namespace {

constexpr size_t kMaxFileBytes = 1024 * 1024;
constexpr std::string_view kNames[] = {"url", "token", "cacert", "cert", "key"};

std::string settings_path() {
    const char *directory = getenv("XDG_CONFIG_HOME");
    if (directory != nullptr && directory[0] == '/') {
        return std::string(directory) + "/bctl/config.yaml";
    }
    const char *home = getenv("HOME");
    return std::string(home != nullptr ? home : "") + "/.config/bctl/config.yaml";
}

// A file in an inaccessible directory counts as missing: in containers, HOME may belong to another user.
bool may_enter_directory_of(const std::string &path) {
    return access(path.substr(0, path.rfind('/') + 1).c_str(), X_OK) == 0;
}

struct PrivateFile {
    std::string text; // empty if the file is missing or empty
    bool open_to_others = false;
};

CommandResult<PrivateFile> read_private_file(const std::string &path) {
    PrivateFile file;
    const UniqueFd fd(open(path.c_str(), O_RDONLY | O_CLOEXEC));
    if (!fd && (errno == ENOENT || errno == ENOTDIR || (errno == EACCES && !may_enter_directory_of(path)))) {
        return file;
    }
    struct stat status{};
    if (!fd || fstat(fd.get(), &status) != 0) {
        return usage_failure("{}: {}", path, strerror(errno));
    }
    file.open_to_others = (status.st_mode & (S_IRWXG | S_IRWXO)) != 0;
    char buffer[4096];
    ssize_t n = 0;
    while ((n = read(fd.get(), buffer, sizeof(buffer))) > 0) {
        file.text.append(buffer, static_cast<size_t>(n));
        if (file.text.size() > kMaxFileBytes) {
            return usage_failure("{}: {}", path, strerror(EFBIG));
        }
    }
    file.text = std::string(without_byte_order_mark(file.text));
    return n == 0 ? CommandResult<PrivateFile>(std::move(file)) : usage_failure("{}: {}", path, strerror(errno));
}

std::string without_slash(std::string url) {
    while (url.ends_with('/')) {
        url.pop_back();
    }
    return url;
}

std::string url_of(const CommandLine &line, bool tls) {
    return (tls ? "https://" : "http://") + host_and_port(line.host.value_or("127.0.0.1"), line.port.value_or(8080));
}

// Puts a value in double quotes, with escapes that are valid in both YAML and JSON.
std::string double_quoted(std::string_view value) {
    std::string text = "\"";
    for (const char c : value) {
        if (c == '"' || c == '\\') {
            text += '\\';
        }
        text += c;
    }
    return text + '"';
}

// Returns the private socket of the pgbalancer that runs with this configuration file, if this account may use it.
CommandResult<Settings> local_settings(const std::string &config_file) {
    std::error_code error;
    const std::string resolved = std::filesystem::canonical(config_file, error); // as pgbalancer does
    const ConfigLoad load = load_config_file(error ? config_file : resolved);
    const std::optional<Config> &config = load.config ? load.config : load.partial_config;
    if (!config) {
        std::string errors;
        for (const ConfigProblem &problem : load.problems) {
            errors += problem.severity == ConfigSeverity::error ? "\n" + to_string(problem) : "";
        }
        return usage_failure("could not find work_dir in the configuration:{}", errors);
    }
    if (config->work_dir.empty()) {
        return usage_failure("{} sets no work_dir, so pgbalancer has no socket for bctl", config_file);
    }
    const std::string path = api_socket_path(config->work_dir);
    if (faccessat(AT_FDCWD, path.c_str(), W_OK, AT_EACCESS) == 0) {
        return Settings{.url = "unix:" + path};
    }
    const int reason = errno;
    const std::string problem = fmt::format("could not connect to {}: {}", path, strerror(reason));
    return reason == EACCES ? Failure{ExitCode::not_allowed,
                                      problem + "; only root and the account that runs pgbalancer need no login"}
                            : Failure{ExitCode::no_answer, "pgbalancer is not running: " + problem};
}

} // namespace

CommandResult<FileSettings> read_settings_text(std::string_view text) {
    const auto pairs = read_yaml_mapping(text);
    if (!pairs) {
        return usage_failure("{}", pairs.error().message);
    }
    FileSettings settings;
    for (const auto &[name, value] : *pairs) {
        if (!name || !std::ranges::contains(kNames, std::string_view(*name))) {
            return usage_failure("unknown setting \"{}\"", name.value_or("?"));
        }
        if (!value) {
            return usage_failure("\"{}\" must be a string", *name);
        }
        settings[*name] = *value;
    }
    return settings;
}

CommandResult<Settings> choose_settings(const CommandLine &line, const FileSettings &file, const std::string &token) {
    const auto from_file = [&](std::string_view name) {
        const auto found = file.find(name);
        return found != file.end() ? found->second : std::string();
    };
    if (line.url && (line.host || line.port)) {
        return usage_failure("cannot use --url together with -H or -p");
    }
    Settings settings{.url = {},
                      .token = token,
                      .ca_file = line.ca_file.value_or(from_file("cacert")),
                      .certificate_file = line.certificate_file.value_or(from_file("cert")),
                      .key_file = line.key_file.value_or(from_file("key")),
                      .insecure = line.insecure};
    const std::string file_url = without_slash(from_file("url"));
    if (line.url) {
        settings.url = without_slash(*line.url);
    } else if (line.host || line.port || file_url.empty()) {
        settings.url = url_of(line, line.ca_file || line.certificate_file || line.insecure);
    } else {
        settings.url = file_url;
    }
    if (!settings.url.starts_with("http://") && !settings.url.starts_with("https://") &&
        !settings.url.starts_with("unix:/")) {
        return usage_failure("the URL must begin with http://, https:// or unix:/, but is \"{}\"", settings.url);
    }
    if (settings.token.empty() && settings.url == file_url) {
        settings.token = from_file("token");
    }
    // The token goes into an HTTP header, so it must be visible ASCII.
    if (!std::ranges::all_of(settings.token, [](char c) { return c > ' ' && c < 0x7f; })) {
        return usage_failure("the token contains invalid characters");
    }
    return settings;
}

std::string with_settings(std::string_view text, const FileSettings &changes) {
    std::string result;
    while (!text.empty()) {
        const size_t end = std::min(text.find('\n'), text.size() - 1) + 1;
        const std::string_view line = text.substr(0, end);
        const bool replaced = std::ranges::any_of(changes, [&](const auto &change) {
            return line.starts_with(change.first) && line.substr(change.first.size()).starts_with(':');
        });
        if (!replaced) {
            result += line;
        }
        text.remove_prefix(end);
    }
    if (!result.empty() && !result.ends_with('\n')) {
        result += '\n';
    }
    for (const auto &[name, value] : changes) {
        result.append(name).append(": ").append(double_quoted(value)).append("\n");
    }
    return result;
}

CommandResult<Settings> load_settings(const CommandLine &line) {
    if (line.config_file) {
        return local_settings(*line.config_file);
    }
    const std::string path = settings_path();
    const auto text = read_private_file(path);
    if (!text) {
        return text.error();
    }
    auto file = read_settings_text(text->text);
    if (!file) {
        return usage_failure("{}: {}", path, file.error().message);
    }
    if (text->open_to_others && file->erase("token") > 0) {
        fprintf(stderr, "bctl: the token in %s is not used: other users can read the file; run chmod 600 on it\n",
                path.c_str());
    }
    const char *token = getenv("BCTL_TOKEN");
    auto settings = choose_settings(line, *file, token != nullptr ? token : "");
    const bool is_chosen = line.url || line.host || line.port || line.ca_file || line.certificate_file ||
                           line.insecure || file->contains("url") || line.command->name == "login";
    if (settings && settings->token.empty() && !is_chosen) {
        if (auto local = local_settings(PGBALANCER_CONFIGURATION_DIRECTORY "/pgbalancer.conf")) {
            return local;
        }
    }
    return settings;
}

CommandResult<Ok> save_login(const Settings &settings, const std::string &token) {
    const std::string path = settings_path();
    const auto old_file = read_private_file(path);
    if (!old_file) {
        return old_file.error();
    }
    FileSettings changes{{"url", settings.url}, {"token", token}};
    for (const auto &[name, file] :
         {std::pair{"cacert", &settings.ca_file}, {"cert", &settings.certificate_file}, {"key", &settings.key_file}}) {
        if (!file->empty()) { // store an absolute path, because bctl may run in another directory next time
            changes[name] = std::filesystem::absolute(*file).lexically_normal();
        }
    }
    const std::string text = with_settings(old_file->text, changes);
    if (auto check = read_settings_text(text); !check || (*check)["token"] != token) {
        return usage_failure("could not save the token: {} must have one setting per line", path);
    }
    if (old_file->open_to_others) {
        return usage_failure("could not save the token: other users can read {}; run chmod 600 on it", path);
    }
    std::error_code error; // ignored: replace_edited_file() then fails, too
    std::filesystem::create_directories(std::filesystem::path(path).parent_path(), error);
    // A new file is accessible only to its owner. An existing file keeps its owner, group and mode.
    const Status replaced = replace_edited_file(path, text);
    return replaced ? CommandResult<Ok>(Ok{})
                    : Failure{ExitCode::failed, fmt::format("{}: {}", path, replaced.error().message)};
}

} // namespace pgbalancer::bctl
