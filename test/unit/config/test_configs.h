// test_configs.h: loads configuration texts and files in the tests of src/config.
#pragma once

#include "config/config_loader.h"

#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <string>
#include <string_view>
#include <sys/stat.h>

#include "unit/test.h"

namespace pgbalancer::test {

inline constexpr const char *kConfPath = "/etc/pgbalancer/test.conf";
inline constexpr const char *kYamlPath = "/etc/pgbalancer/test.yaml";

// What makes a text complete and free of warnings.
inline constexpr std::string_view kMinimalConf = "backend_hostname0 = 'db'\nhealth_check_user = h\npool_passwd = p\n";

// Every problem, a line each: "3: error: ..." or, about the whole file, "0: error: ...".
inline std::string problems_of(const ConfigLoad &load) {
    std::string text;
    for (const ConfigProblem &problem : load.problems) {
        const char *severity = problem.severity == ConfigSeverity::error ? ": error: " : ": warning: ";
        text += std::to_string(problem.line) + severity + problem.message + "\n";
    }
    return text;
}

inline ConfigLoad load_conf(std::string_view text) { return load_config_text(text, kConfPath); }
inline ConfigLoad load_yaml(std::string_view text) { return load_config_text(text, kYamlPath); }

// The text follows kMinimalConf, so the text's first line is line 4.
inline ConfigLoad load_after_minimal(std::string_view text) {
    return load_conf(std::string(kMinimalConf) + std::string(text));
}

inline Config config_of(std::string_view text) {
    const ConfigLoad load = load_after_minimal(text);
    if (!load.config) {
        fail_msg("%s", problems_of(load).c_str());
    }
    return *load.config;
}

// A directory of its own, removed with everything in it.
class TempDirectory {
  public:
    TempDirectory() {
        char name[] = "/tmp/config_test.XXXXXX";
        path_ = mkdtemp(name) == nullptr ? "" : name;
    }
    ~TempDirectory() { std::filesystem::remove_all(path_); }
    TempDirectory(const TempDirectory &) = delete;
    TempDirectory &operator=(const TempDirectory &) = delete;

    std::string write(const std::string &name, std::string_view text, mode_t mode = 0600) const {
        const std::string file = path_ + "/" + name;
        std::ofstream(file) << text;
        chmod(file.c_str(), mode);
        return file;
    }
    const std::string &path() const { return path_; }

  private:
    std::string path_;
};

} // namespace pgbalancer::test
