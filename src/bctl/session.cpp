#include "bctl/session.h"

#include "bctl/printable.h"

#include <cstdio>
#include <cstdlib>
#include <string_view>
#include <unistd.h>

namespace pgbalancer::bctl {

namespace {

constexpr const char *kUsualUrl = "http://127.0.0.1:8080";

// https://no-color.org
bool wants_colour() {
    const char *no_colour = getenv("NO_COLOR");
    const char *terminal = getenv("TERM");
    return isatty(STDOUT_FILENO) != 0 && (no_colour == nullptr || no_colour[0] == '\0') && terminal != nullptr &&
           std::string_view(terminal) != "dumb";
}

// Returns the command that logs in with the same connection options. `pgbalancer init` creates the user `admin`.
std::string login_command(const Settings &settings) {
    std::string command = "bctl";
    const auto add = [&](const char *option, const std::string &value) {
        command += value.empty() ? "" : option + printable(value);
    };
    add(" --url=", settings.url == kUsualUrl ? "" : settings.url);
    add(" --cacert=", settings.ca_file);
    add(" --cert=", settings.certificate_file);
    add(" --key=", settings.key_file);
    return command + (settings.insecure ? " --insecure" : "") + " login admin";
}

} // namespace

Session::Session(const Settings &settings, Format format) : api_(settings), format_(format), colour_(wants_colour()) {
    if (format_ == Format::automatic) {
        format_ = isatty(STDOUT_FILENO) != 0 ? Format::table : Format::plain;
    }
}

Look Session::look() const {
    return {.reader = format_ == Format::table ? Reader::person : Reader::program,
            .colour = colour_ && format_ == Format::table};
}

ExitCode Session::show_rows(const Attempt<Json> &answer, const char *member, std::span<const Field> fields) {
    if (!answer) {
        return fail(answer.error());
    }
    // Validate the rows even for JSON output, so that an unexpected response is never printed.
    const auto text = rows_text(answer->member(member), fields, look());
    return text && prints_json() ? print(answer->dump(JsonStyle::indented) + "\n") : print(text);
}

ExitCode Session::show_record(const Attempt<Json> &answer, std::span<const Field> fields) {
    if (!answer) {
        return fail(answer.error());
    }
    const auto text = record_text(*answer, fields, look());
    return text && prints_json() ? print(answer->dump(JsonStyle::indented) + "\n") : print(text);
}

ExitCode Session::show_outcome(const Attempt<Json> &answer) {
    if (!answer) {
        return fail(answer.error());
    }
    const auto message = answer->member("message").string();
    if (!message) {
        return fail({.code = ExitCode::not_understood, .message = "unexpected response from the REST API: no message"});
    }
    return print((prints_json() ? answer->dump(JsonStyle::indented) : printable(*message)) + "\n");
}

ExitCode Session::print(const std::string &text) {
    if (fwrite(text.data(), 1, text.size(), stdout) != text.size() || fflush(stdout) != 0) {
        return fail({.code = ExitCode::failed, .message = "could not write to standard output"});
    }
    return ExitCode::done;
}

ExitCode Session::fail(const Failure &failure) {
    fprintf(stderr, "bctl: %s\n", failure.message.c_str());
    if (failure.needs_login) {
        fprintf(stderr, "Log in first: %s\n", login_command(api_.settings()).c_str());
    }
    return failure.code;
}

} // namespace pgbalancer::bctl
