#include "common/log.h"

#include "common/clock.h"
#include "common/text.h"
#include "common/unique_fd.h"

#include <algorithm>
#include <atomic>
#include <cerrno>
#include <cstdio>
#include <cstring>
#include <fcntl.h>
#include <fmt/format.h>
#include <new>
#include <span>
#include <sys/mman.h>
#include <sys/stat.h>
#include <syslog.h>
#include <unistd.h>

namespace pgbalancer {

LogLevel log_detail::threshold = LogLevel::notice;

namespace {

// Lines that could not be written. The log has its own shared page for this, because it is used before the service's
// shared memory exists, and after that has gone.
struct LostLines {
    std::atomic<uint64_t> count{0};
    std::atomic<bool> torn{false}; // the log ends in a part of a line, which could not be removed
};

struct Sink {
    LogDestination destination = LogDestination::standard_error;
    LogFormat format = LogFormat::text;
    int fd = STDERR_FILENO;
    LostLines *lost = nullptr; // null before log_configure()
    bool keep_standard_error = false;
    bool everywhere = false; // for this field and the next two, see log_everywhere()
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
    UniqueFd fd(open(path, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, sink.everywhere ? 0666 : 0640));
    const bool redirects = destination == LogDestination::standard_error && !sink.everywhere;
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

// -- The form of a line.

// With its end, a line stays within PIPE_BUF, so that the lines of several processes do not mix in a pipe either.
constexpr size_t kMaxLineBytes = 4090;
using LogLine = fmt::basic_memory_buffer<char, kMaxLineBytes + 256>;
using LogFields = std::initializer_list<LogField>;

size_t room_in(const LogLine &line) { return kMaxLineBytes - std::min(line.size(), kMaxLineBytes); }

// Appends as much as fits. Text from a peer must not forge a second line or a field, or control the reader's terminal.
void append_log_text(LogLine &line, std::string_view text, bool quoted) {
    char shown[kMaxLineBytes];
    const size_t size = copy_visible(text, std::span(shown, room_in(line)));
    if (!quoted) {
        line.append(shown, shown + size);
        return;
    }
    line.push_back('"');
    for (const char c : std::string_view(shown, size)) {
        const bool continues_character = (c & 0xC0) == 0x80;
        if (room_in(line) < 4 && !continues_character) {
            break;
        }
        if (c == '"' || c == '\\') {
            line.push_back('\\');
        }
        line.push_back(c);
    }
    line.push_back('"');
}

void append_log_fields(LogLine &line, LogFields fields) {
    constexpr size_t kLongestNumber = 32;
    for (const LogField &field : fields) {
        if (room_in(line) < field.name.size() + kLongestNumber) {
            break;
        }
        if (sink.format == LogFormat::json) {
            fmt::format_to(fmt::appender(line), ",\"{}\":", field.name);
        } else {
            fmt::format_to(fmt::appender(line), " {}=", field.name);
        }
        if (field.is_number) {
            fmt::format_to(fmt::appender(line), "{:.15g}", field.number);
        } else {
            append_log_text(line, field.text, true);
        }
    }
}

// Appends what precedes the message. JSON has the keys of PostgreSQL's jsonlog.
void append_log_prefix(LogLine &line, LogLevel level) {
    const int64_t now = wall_now_us();
    const time_t seconds = now / 1000000;
    const int64_t ms = now / 1000 % 1000;
    const auto index = static_cast<size_t>(level);
    tm parts{};
    char time[32];
    if (sink.format == LogFormat::pgbouncer) {
        strftime(time, sizeof time, "%Y-%m-%d %H:%M:%S", localtime_r(&seconds, &parts));
        fmt::format_to(fmt::appender(line), "{}.{:03} {:.16} [{}] {} ", time, ms, parts.tm_zone, getpid(),
                       kPgbouncerLevelNames[index]);
        return;
    }
    strftime(time, sizeof time, "%Y-%m-%dT%H:%M:%S", gmtime_r(&seconds, &parts));
    if (sink.format == LogFormat::json) {
        fmt::format_to(fmt::appender(line),
                       R"({{"timestamp":"{}.{:03}Z","pid":{},"backend_type":"{}","error_severity":"{}","message":)",
                       time, ms, getpid(), sink.role, kLevelNames[index]);
    } else {
        fmt::format_to(fmt::appender(line), "{}.{:03}Z [{}] {} {}: ", time, ms, getpid(), sink.role,
                       kLevelNames[index]);
    }
}

// Appends a whole line. Returns the offset of its message.
size_t append_log_line(LogLine &line, LogLevel level, std::string_view message, LogFields fields) {
    append_log_prefix(line, level);
    const size_t message_at = line.size();
    append_log_text(line, message, sink.format == LogFormat::json);
    append_log_fields(line, fields);
    line.append(std::string_view(sink.format == LogFormat::json ? "}\n" : "\n"));
    return message_at;
}

// -- Writing.

// Removes the last `bytes` bytes of a log file that has `size` bytes. Fails for a pipe, or if the file has grown since.
bool remove_torn_line(off_t size, size_t bytes) {
    struct stat file{};
    const off_t begin = size - static_cast<off_t>(bytes);
    return fstat(sink.fd, &file) == 0 && file.st_size == size && ftruncate(sink.fd, begin) == 0 &&
           lseek(sink.fd, begin, SEEK_SET) == begin;
}

// Writes all of the text, or nothing if the disk is full. Returns false in that case.
bool write_log_text(const LogLine &text) {
    off_t size = -1;
    for (size_t done = 0; done < text.size();) {
        const ssize_t n = write(sink.fd, text.data() + done, text.size() - done);
        if (n > 0) {
            done += static_cast<size_t>(n);
            size = done < text.size() ? lseek(sink.fd, 0, SEEK_CUR) : -1;
        } else if (n == 0 || errno != EINTR) {
            if (done > 0 && !remove_torn_line(size, done) && sink.lost != nullptr) {
                sink.lost->torn = true;
            }
            return false;
        }
    }
    return true;
}

// Writes the line, after a line about lost lines if there are any. Both are one write, so that a nearly full disk does
// not fill up with such reports.
void write_or_count(const LogLine &line) {
    const uint64_t lost = sink.lost != nullptr ? sink.lost->count.exchange(0) : 0;
    const bool torn = lost > 0 && sink.lost->torn.exchange(false);
    LogLine both;
    if (lost > 0) {
        both.append(std::string_view(torn ? "\n" : ""));
        append_log_line(both, LogLevel::warning, "log lines were lost because the log could not be written",
                        {{"lost_lines", static_cast<double>(lost)}});
        both.append(line);
    }
    if (!write_log_text(lost > 0 ? both : line) && sink.lost != nullptr) {
        if (torn) {
            sink.lost->torn = true;
        }
        sink.lost->count += lost + 1;
    }
}

void share_lost_lines() {
    void *page = mmap(nullptr, sizeof(LostLines), PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    sink.lost = page != MAP_FAILED ? new (page) LostLines : nullptr;
}

} // namespace

bool log_configure(const LogOptions &options) {
    if (sink.lost == nullptr) {
        share_lost_lines();
    }
    sink.format = options.format;
    if (sink.keep_standard_error) {
        log_detail::threshold = options.level;
        return true;
    }
    if (options.file.size() >= sizeof sink.path) {
        return false;
    }
    const bool has_file = !options.file.empty() && (sink.everywhere || options.destination != LogDestination::syslog);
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

void log_everywhere(bool quiet, bool verbose) {
    sink.format = LogFormat::pgbouncer;
    sink.everywhere = true;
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

int log_descriptor() { return sink.destination == LogDestination::syslog && !sink.everywhere ? -1 : sink.fd; }

void log_detail::write_line(LogLevel level, fmt::string_view format, fmt::format_args args) {
    char message[4000];
    log_fields(level, {message, fmt::vformat_to_n(message, sizeof message - 1, format, args).out}, {});
}

void log_fields(LogLevel level, std::string_view message, std::initializer_list<LogField> fields) {
    LogLine line;
    const size_t message_at = append_log_line(line, level, message, fields);
    if (sink.destination == LogDestination::syslog) {
        const int priority = kSyslogPriorities[static_cast<size_t>(level)];
        const size_t from = sink.format == LogFormat::json ? 0 : message_at;
        const auto size = static_cast<int>(line.size() - 1 - from);
        if (sink.format != LogFormat::text) {
            syslog(priority, "%.*s", size, line.data() + from);
        } else {
            syslog(priority, "%s: %.*s", sink.role, size, line.data() + from);
        }
        if (!sink.everywhere) {
            return;
        }
    }
    if (!sink.quiet || sink.fd != STDERR_FILENO) {
        write_or_count(line);
    }
    if (sink.everywhere && !sink.quiet && sink.fd != STDERR_FILENO) {
        (void)!write(STDERR_FILENO, line.data(), line.size()); // only a copy of the log file's line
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
