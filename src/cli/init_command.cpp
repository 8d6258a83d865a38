#include "cli/init_command.h"

#include "cli/initialisation.h"

#include <cstdio>

namespace pgbalancer {

namespace {

constexpr int kInitFailed = 1;
constexpr int kInitUsage = 2;

} // namespace

int run_init(const std::string &config_file, std::span<const std::string> words) {
    const auto options = parse_init(words);
    if (!options) {
        fprintf(stderr, "pgbalancer: %s\nTry \"pgbalancer init --help\".\n", options.error().message.c_str());
        return kInitUsage;
    }
    if (options->help) {
        fputs(kInitHelp, stdout);
        return 0;
    }
    Initialisation initialisation(*options, config_file);
    const Status done = initialisation.run();
    // Print the report even after a failure, because it may contain a new password.
    initialisation.report().print(options->print_sql ? stderr : stdout);
    if (!done) {
        fprintf(stderr, "pgbalancer: %s\n", done.error().message.c_str());
    }
    return done ? 0 : kInitFailed;
}

} // namespace pgbalancer
