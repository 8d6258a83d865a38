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
    bool as_pgbouncer = false; // for this field and the next two, see log_as_pgbouncer()
    bool quiet = false;
    bool verbose = false;
    char path[4096] = "";
    char ident[64] = "pgbalancer";
    int facility = LOG_DAEMON;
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
    UniqueFd fd(open(path, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, sink.as_pgbouncer ? 0666 : 0640));
    const bool redirects = destination == LogDestination::standard_error && !sink.as_pgbouncer;
    if (!fd || (redirects && dup2(fd.get(), STDERR_FILENO) < 0)) {
        return false;
    }
    use_descriptor(redirects ? STDERR_FILENO : fd.release());
    return true;
}

// Indexed by LogLevel.
constexpr const char *kLevelNames[] = {"DEBUG", "INFO", "NOTICE", "WARNING", "ERROR", "LOG", "FATAL"};
constexpr int kSyslogPriorities[] = {LOG_DEBUG, LOG_INFO, LOG_NOTICE, LOG_WARNING, LOG_ERR, LOG_INFO, LOG_CRIT};
constexpr const char *kPgbouncerLevelNames[] = {"DEBUG", "DEBUG", "LOG", "WARNING", "ERROR", "LOG", "FATAL"};
static_assert(std::size(kLevelNames) == static_cast<size_t>(LogLevel::fatal) + 1);

int facility_named(std::string_view written) {
    const std::string name = lower_case(written);
    if (name.size() == 6 && name.starts_with("local") && name[5] >= '0' && name[5] <= '7') {
        return LOG_LOCAL0 + (name[5] - '0') * (LOG_LOCAL1 - LOG_LOCAL0);
    }
    return name == "auth" ? LOG_AUTH : name == "authpriv" ? LOG_AUTHPRIV : name == "user" ? LOG_USER : LOG_DAEMON;
}

// Writes what precedes the text of a line, and returns its length.
size_t write_prefix(LogLevel level, std::span<char> line) {
    const int64_t now = wall_now_us();
    const time_t seconds = now / 1000000;
    const int64_t ms = now / 1000 % 1000;
    const auto index = static_cast<size_t>(level);
    tm parts{};
    if (sink.as_pgbouncer) {
        localtime_r(&seconds, &parts);
        const size_t used = strftime(line.data(), line.size(), "%Y-%m-%d %H:%M:%S", &parts);
        return used + fmt::format_to_n(&line[used], line.size() - used, ".{:03} {:.16} [{}] {} ", ms, parts.tm_zone,
                                       getpid(), kPgbouncerLevelNames[index])
                          .size;
    }
    gmtime_r(&seconds, &parts);
    const size_t used = strftime(line.data(), line.size(), "%Y-%m-%dT%H:%M:%S", &parts);
    return used + fmt::format_to_n(&line[used], line.size() - used, ".{:03}Z [{}] {} {}: ", ms, getpid(), sink.role,
                                   kLevelNames[index])
                      .size;
}

} // namespace

bool log_configure(const LogOptions &options) {
    if (sink.keep_standard_error) {
        log_detail::threshold = options.level;
        return true;
    }
    if (options.file.size() >= sizeof sink.path) {
        return false;
    }
    const bool has_file = !options.file.empty() && (sink.as_pgbouncer || options.destination != LogDestination::syslog);
    if (!has_file) {
        use_descriptor(STDERR_FILENO);
    } else if (!use_file(options.destination, options.file.c_str())) {
        return false;
    }
    if (options.destination == LogDestination::syslog) {
        snprintf(sink.ident, sizeof sink.ident, "%s", options.syslog_ident.c_str());
        sink.facility = facility_named(options.syslog_facility);
        openlog(sink.ident, LOG_PID | LOG_NDELAY, sink.facility);
    }
    snprintf(sink.path, sizeof sink.path, "%s", has_file ? options.file.c_str() : "");
    sink.destination = options.destination;
    log_detail::threshold = sink.verbose ? LogLevel::debug : options.level;
    return true;
}

void log_keep_standard_error() {
    use_descriptor(STDERR_FILENO);
    sink.destination = LogDestination::standard_error;
    sink.path[0] = '\0';
    sink.keep_standard_error = true;
}

void log_as_pgbouncer(bool quiet, bool verbose) {
    sink.as_pgbouncer = true;
    sink.quiet = quiet;
    sink.verbose = verbose;
}

bool log_reopen() { return sink.path[0] == '\0' || use_file(sink.destination, sink.path); }

void log_set_role(std::string_view role, int number) {
    // A child closes the descriptors that it has inherited, so syslog() must connect again at its next line.
    closelog();
    if (sink.destination == LogDestination::syslog) {
        openlog(sink.ident, LOG_PID, sink.facility);
    }
    if (number >= 0) {
        snprintf(sink.role, sizeof sink.role, "%.*s %d", static_cast<int>(role.size()), role.data(), number);
    } else {
        snprintf(sink.role, sizeof sink.role, "%.*s", static_cast<int>(role.size()), role.data());
    }
}

int log_descriptor() { return sink.destination == LogDestination::syslog && !sink.as_pgbouncer ? -1 : sink.fd; }

// Each message becomes one line: text from a peer must not forge a second line, or control the reader's terminal.
void log_detail::write_line(LogLevel level, fmt::string_view format, fmt::format_args args) {
    char message[4000];
    const std::string_view text(message, fmt::vformat_to_n(message, sizeof message - 1, format, args).out);
    char line[4096];
    if (sink.destination == LogDestination::syslog) {
        const size_t used = copy_visible(text, line);
        const int priority = kSyslogPriorities[static_cast<size_t>(level)];
        if (!sink.as_pgbouncer) {
            syslog(priority, "%s: %.*s", sink.role, static_cast<int>(used), line);
            return;
        }
        syslog(priority, "%.*s", static_cast<int>(used), line);
    }
    size_t used = write_prefix(level, line);
    used += copy_visible(text, std::span(line).subspan(used, sizeof line - used - 1));
    line[used++] = '\n';
    if (!sink.quiet || sink.fd != STDERR_FILENO) {
        (void)!write(sink.fd, line, used); // a failure to log cannot be reported
    }
    if (sink.as_pgbouncer && !sink.quiet && sink.fd != STDERR_FILENO) {
        (void)!write(STDERR_FILENO, line, used);
    }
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
