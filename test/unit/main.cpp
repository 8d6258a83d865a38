// main.cpp: runs the unit tests that are linked into a program.
//
// PROGRAM runs all tests, PROGRAM NAME... runs those of the named files, and PROGRAM --list prints the names.
// UNIT_TESTS_LEFT_OUT may name a file that lists tests or test files to leave out, one on each line.
#include "pgclient/connection.h"

#include <csignal>
#include <cstdio>
#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <map>
#include <string>
#include <string_view>
#include <vector>

#include "unit/test.h"

namespace pgbalancer::test {

namespace {

struct TestFile {
    std::vector<CMUnitTest> tests;
    void (*setup)() = nullptr;
};

// The key is the file's name without its directory and extension.
std::map<std::string, TestFile> &files() {
    static std::map<std::string, TestFile> all;
    return all;
}

TestFile &file_at(const char *source_path) { return files()[std::filesystem::path(source_path).stem()]; }

bool is_left_out(std::string_view name) {
    const char *path = getenv("UNIT_TESTS_LEFT_OUT");
    std::ifstream list(path != nullptr ? path : "");
    for (std::string line; std::getline(list, line);) {
        if (line == name) {
            return true;
        }
    }
    return false;
}

bool run(const std::string &name) {
    const auto found = files().find(name);
    if (found == files().end()) {
        fprintf(stderr, "no such test file: %s\n", name.c_str());
        return false;
    }
    const TestFile &file = found->second;
    if (file.setup != nullptr) {
        file.setup();
    }
    return _cmocka_run_group_tests(name.c_str(), file.tests.data(), file.tests.size(), nullptr, nullptr) == 0;
}

} // namespace

bool add_test(const char *source_path, const CMUnitTest &test) {
    if (!is_left_out(test.name)) {
        file_at(source_path).tests.push_back(test);
    }
    return true;
}

bool add_setup(const char *source_path, void (*setup)()) {
    file_at(source_path).setup = setup;
    return true;
}

} // namespace pgbalancer::test

int main(int argc, char **argv) {
    using namespace pgbalancer::test;
    // Every process of pgbalancer runs with these two settings.
    signal(SIGPIPE, SIG_IGN);
    pgbalancer::clear_libpq_environment();

    std::vector<std::string> names(argv + 1, argv + argc);
    const bool lists = names == std::vector<std::string>{"--list"};
    if (lists || names.empty()) {
        names.clear();
        for (const auto &[name, file] : files()) {
            if (!is_left_out(name)) {
                names.push_back(name);
            }
        }
    }
    bool passed = true;
    for (const std::string &name : names) {
        if (lists) {
            puts(name.c_str());
        } else {
            passed = run(name) && passed;
        }
    }
    return passed ? 0 : 1;
}
