// Running an operator's command: its lines, its end, its time-out, and what it leaves running.
#include "main/process/subprocess.h"

#include "common/clock.h"

#include <csignal>
#include <string>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;
using namespace std::chrono_literals;

struct Run {
    std::vector<std::string> lines;
    std::string error; // empty = none

    // The command is canceled after `max_lines` lines.
    explicit Run(const char *text, std::chrono::milliseconds timeout = 0ms, size_t max_lines = 1000) {
        const Status ended = run_shell_command({.text = text,
                                                .environment = {{"WORD", "given"}},
                                                .timeout = timeout,
                                                .on_line = [this](std::string_view line) { lines.emplace_back(line); },
                                                .keep_running = [&] { return lines.size() < max_lines; }});
        error = ended ? "" : ended.error().message;
    }
};

TEST(output_lines_and_exit_status_are_reported) {
    const Run good("echo \"$WORD\"; printf 'a 1%%\\ra 2%%\\n\\nlast' >&2");
    const Run bad("echo why; exit 3");
    const Run killed("kill -TERM $$");
    const Run unknown("no-such-program-anywhere");
    assert_true(good.error.empty());
    assert_true((good.lines == std::vector<std::string>{"given", "a 1%", "a 2%", "last"}));
    assert_string_equal(bad.error.c_str(), "ended with exit code 3");
    assert_string_equal(killed.error.c_str(), "was terminated by signal Terminated");
    assert_string_equal(unknown.error.c_str(), "ended with exit code 127");
}

TEST(a_timeout_kills_the_command_and_its_children) {
    const auto began = monotonic_now();
    const Run late("sleep 60 & echo $!; wait", 200ms);
    const auto took = monotonic_now() - began;
    const pid_t grandchild = late.lines.empty() ? 0 : static_cast<pid_t>(std::stol(late.lines[0]));
    assert_string_equal(late.error.c_str(), "did not finish within 200 ms");
    assert_true(took < 10s);
    // A zombie until its new parent has seen it: it must not be able to go on.
    assert_true(grandchild > 0);
    for (int i = 0; i < 1000 && kill(grandchild, 0) == 0; i++) {
        const Run state(("grep -q '^State:.Z' /proc/" + std::to_string(grandchild) + "/status").c_str());
        if (state.error.empty()) {
            return;
        }
    }
    assert_int_not_equal(kill(grandchild, 0), 0);
}

TEST(a_command_can_be_canceled) {
    const Run given_up("echo first; sleep 60", 0ms, 1);
    assert_string_equal(given_up.error.c_str(), "was canceled");
}

TEST(a_background_process_is_not_waited_for) {
    const auto began = monotonic_now();
    const Run server("setsid sleep 5 & echo started");
    assert_true(server.error.empty());
    assert_true(monotonic_now() - began < 4s);
}

TEST(a_command_has_default_signal_handling) {
    signal(SIGTERM, SIG_IGN);
    const Run ends("sh -c 'kill -TERM $$'; test $? -gt 128");
    signal(SIGTERM, SIG_DFL);
    assert_string_equal(ends.error.c_str(), "");
}
