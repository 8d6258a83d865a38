#include "bctl/commands.h"
#include "bctl/event_stream.h"
#include "bctl/operation.h"

#include <optional>
#include <string_view>

namespace pgbalancer::bctl {

namespace {

constexpr Field kFields[] = {
    {"TIME", "timestamp"}, {"TYPE", "type"}, {"NODE", "node_id", Kind::number}, {"WHAT", "reason"}};

// Prints events as they come, a line for each.
class Printer final : public HttpClient::Reader {
  public:
    explicit Printer(Session &session) : session_(session) {}

    bool on_data(std::string_view data) override {
        heard_ = true;
        for (const std::string &text : stream_.push(data)) {
            if (exit_code_ = print(text); exit_code_ != ExitCode::done) {
                return false;
            }
        }
        return true;
    }
    ExitCode exit_code() const { return exit_code_; }
    // Whether any data has arrived, which shows that the stream was established.
    bool heard() const { return heard_; }
    const std::string &last_id() const { return stream_.last_id(); }

  private:
    ExitCode print(const std::string &text) {
        const auto event = parse_response(text);
        if (!event) {
            return session_.fail(event.error());
        }
        return session_.prints_json() ? session_.print(event->dump(JsonStyle::spaced) + "\n")
                                      : session_.print(line_text(*event, kFields, session_.look()));
    }

    Session &session_;
    EventStream stream_;
    ExitCode exit_code_ = ExitCode::done;
    bool heard_ = false;
};

// Whether the failure is permanent, so that a retry would not help.
bool is_final(ExitCode code) {
    return code == ExitCode::usage || code == ExitCode::not_allowed || code == ExitCode::not_found;
}

// Prints events until interrupted. If the stream ends, reconnects and resumes after the last event received.
ExitCode follow_events(Session &session) {
    constexpr std::chrono::hours kForever{10 * 365 * 24};
    std::string last_id;
    std::optional<Patience> outage;
    for (bool first = true;; first = false) {
        Printer printer(session);
        const auto end = session.api().stream("events", printer, last_id);
        if (printer.exit_code() != ExitCode::done) {
            return printer.exit_code();
        }
        Failure why = end ? Failure{.code = ExitCode::no_answer, .message = "pgbalancer has closed the event stream"}
                          : end.error();
        if (printer.heard()) {
            last_id = printer.last_id();
            outage.reset();
        } else if (first || is_final(why.code)) {
            return session.fail(why);
        }
        if (!outage) {
            why.message += "; trying again";
            (void)session.fail(why);
            outage.emplace(kForever);
        }
        (void)outage->pause();
    }
}

} // namespace

ExitCode show_events(Session &session, const CommandLine &line) {
    if (!line.follow) {
        return session.show_rows(session.api().get("failover/history"), "events", kFields);
    }
    return follow_events(session);
}

} // namespace pgbalancer::bctl
