#include "common/log.h"

#include "common/clock.h"
#include "common/text.h"
#include "common/unique_fd.h"

#include <algorithm>
#include <cstdio>
#include <cstring>
#include <fcntl.h>
#include <fmt/format.h>
#include <span>
#include <syslog.h>
#include <unistd.h>

namespace pgbalancer {

LogLevel log_detail::threshold = LogLevel::notice;

namespace {

struct Sink {
    LogDestination destination = LogDestination::standard_error;
    int fd = STDERR_FILENO;
    bool keep_standard_error = false;
    char path[4096] = "";
    char ident[64] = "pgbalancer";
    char role[32] = "main";
};
constinit Sink sink;

void use_descriptor(int fd) {
    if (sink.fd > STDERR_FILENO) {
        close(sink.fd);
    }
    sink.fd = fd;
}

// For standard_error, descriptor 2 itself is redirected, so that the output of libraries also reaches the file.
bool use_file(LogDestination destination, const char *path) {
    UniqueFd fd(open(path, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0640));
    if (!fd || (destination == LogDestination::standard_error && dup2(fd.get(), STDERR_FILENO) < 0)) {
        return false;
    }
    use_descriptor(destination == LogDestination::file ? fd.release() : STDERR_FILENO);
    return true;
}

// Indexed by LogLevel.
constexpr const char *kLevelNames[] = {"DEBUG", "INFO", "NOTICE", "WARNING", "ERROR", "LOG", "FATAL"};
constexpr int kSyslogPriorities[] = {LOG_DEBUG, LOG_INFO, LOG_NOTICE, LOG_WARNING, LOG_ERR, LOG_INFO, LOG_CRIT};
static_assert(std::size(kLevelNames) == static_cast<size_t>(LogLevel::fatal) + 1);

} // namespace

bool log_configure(const LogOptions &options) {
    if (sink.keep_standard_error) {
        log_detail::threshold = options.level;
        return true;
    }
    if (options.file.size() >= sizeof sink.path) {
        return false;
    }
    if (options.destination == LogDestination::syslog || options.file.empty()) {
        use_descriptor(STDERR_FILENO);
    } else if (!use_file(options.destination, options.file.c_str())) {
        return false;
    }
    if (options.destination == LogDestination::syslog) {
        snprintf(sink.ident, sizeof sink.ident, "%s", options.syslog_ident.c_str());
        openlog(sink.ident, LOG_PID | LOG_NDELAY, options.syslog_facility);
    }
    memcpy(sink.path, options.file.c_str(), options.file.size() + 1);
    sink.destination = options.destination;
    log_detail::threshold = options.level;
    return true;
}

void log_keep_standard_error() {
    use_descriptor(STDERR_FILENO);
    sink.destination = LogDestination::standard_error;
    sink.path[0] = '\0';
    sink.keep_standard_error = true;
}

bool log_reopen() {
    return sink.destination == LogDestination::syslog || sink.path[0] == '\0' || use_file(sink.destination, sink.path);
}

void log_set_role(std::string_view role, int number) {
    if (number >= 0) {
        snprintf(sink.role, sizeof sink.role, "%.*s %d", static_cast<int>(role.size()), role.data(), number);
    } else {
        snprintf(sink.role, sizeof sink.role, "%.*s", static_cast<int>(role.size()), role.data());
    }
}

int log_descriptor() { return sink.destination == LogDestination::syslog ? -1 : sink.fd; }

// Each message becomes one line: text from a peer must not forge a second line, or control the reader's terminal.
void log_detail::write_line(LogLevel level, fmt::string_view format, fmt::format_args args) {
    char message[4000];
    const std::string_view text(message, fmt::vformat_to_n(message, sizeof message - 1, format, args).out);
    char line[4096];
    if (sink.destination == LogDestination::syslog) {
        const size_t used = copy_visible(text, line);
        syslog(kSyslogPriorities[static_cast<size_t>(level)], "%s: %.*s", sink.role, static_cast<int>(used), line);
        return;
    }
    const int64_t now = wall_now_us();
    const time_t seconds = now / 1000000;
    tm parts{};
    gmtime_r(&seconds, &parts);
    size_t used = strftime(line, sizeof line, "%Y-%m-%dT%H:%M:%S", &parts);
    used += static_cast<size_t>(snprintf(line + used, sizeof line - used,
                                         ".%03dZ [%d] %s %s: ", static_cast<int>(now / 1000 % 1000), getpid(),
                                         sink.role, kLevelNames[static_cast<size_t>(level)]));
    used += copy_visible(text, std::span(line).subspan(used, sizeof line - used - 1));
    line[used++] = '\n';
    (void)!write(sink.fd, line, used); // a failure to log cannot be reported
}

bool LogThrottle::allow() {
    const int64_t now = std::chrono::duration_cast<std::chrono::milliseconds>(monotonic_now()).count();
    if (now < next_ms_) {
        dropped_++;
        return false;
    }
    next_ms_ = now + interval_ms_;
    reported_ = dropped_;
    dropped_ = 0;
    return true;
}

} // namespace pgbalancer
