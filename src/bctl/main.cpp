// main.cpp: bctl's entry point: parses the arguments, runs the command, and returns its exit code.

#include "bctl/command_line.h"
#include "bctl/session.h"
#include "bctl/settings.h"
#include "config.h"

#include <clocale>
#include <cstdio>
#include <exception>
#include <span>

namespace {

using namespace pgbalancer::bctl;

ExitCode refuse(const Failure &failure, const char *advice = "") {
    fprintf(stderr, "bctl: %s\n%s", failure.message.c_str(), advice);
    return failure.code;
}

ExitCode run(std::span<const char *const> arguments) {
    const auto line = parse_command_line(arguments);
    if (!line) {
        return refuse(line.error(), "Try \"bctl --help\".\n");
    }
    if (line->version) {
        puts("bctl " PGBALANCER_VERSION);
        return ExitCode::done;
    }
    if (line->help) {
        fputs(help_text(line->arguments).c_str(), stdout);
        return ExitCode::done;
    }
    const auto settings = load_settings(*line);
    if (!settings) {
        return refuse(settings.error());
    }
    Session session(*settings, line->format);
    return line->command->run(session, *line);
}

} // namespace

int main(int argc, char **argv) {
    setlocale(LC_CTYPE, ""); // wcwidth() needs the locale to measure characters
    try {
        return static_cast<int>(run(std::span(argv, static_cast<size_t>(argc))));
    } catch (const std::exception &error) { // only the standard library throws, when it is out of memory
        fprintf(stderr, "bctl: %s\n", error.what());
        return static_cast<int>(ExitCode::failed);
    }
}
