// why_command.cpp: bctl why, which says why clients wait and what ends the wait.
#include "bctl/session.h"
#include "common/text_table.h"

namespace pgbalancer::bctl {

namespace {

constexpr Field kCauseFields[] = {
    {"Cause", "cause"},       {"Database", "database"}, {"User", "user"},      {"Since", "seconds", Kind::seconds},
    {"Sentence", "sentence"}, {"Advice", "advice"},     {"Command", "command"}};

constexpr const char *kNoCause =
    "No client has to wait long, and no statement fails more often or takes longer than usual.\n"
    "No lock queue, old transaction, lagging standby or danger to a server was found.\n"
    "\"bctl sessions\" shows what the clients are doing, and \"bctl health\" what is wrong with the servers.\n"
    "If a client cannot log in, pgbalancer's log has the reason.\n";

// A lost standby or an expired certificate makes no client wait, but may be what the caller looks for.
std::string no_cause_text(Session &session) {
    const auto health = session.api().get("health");
    if (!health || health->member("status").string() != "degraded") {
        return kNoCause;
    }
    return fmt::format("The health is degraded: {}.\n{}", terminal_safe(health->member("reason").string().value_or("")),
                       kNoCause);
}

// People get a paragraph for each cause, with the command on one line of its own so that they can copy it.
CommandResult<std::string> causes_text(Session &session, const Json &causes) {
    std::string text;
    for (const Json &cause : causes.elements()) {
        const Json sentence = cause.member("sentence");
        const Json advice = cause.member("advice");
        const Json command = cause.member("command");
        if (!sentence.string() || !advice.string() || (!command.string() && !command.is_null())) {
            return unexpected_response("a cause lacks its text");
        }
        text += folded(fmt::format("{}{}\n\n{}\n", text.empty() ? "" : "\n", terminal_safe(*sentence.string()),
                                   terminal_safe(*advice.string())),
                       session.style().width, 0);
        if (command.string()) {
            text += fmt::format("    {}\n", terminal_safe(*command.string()));
        }
    }
    return text.empty() ? folded(no_cause_text(session), session.style().width, 0) : text;
}

} // namespace

ExitCode show_why(Session &session, const CommandLine &) {
    const auto response = session.api().get("why");
    if (!response || !response->member("causes").is_array() || session.prints_json() ||
        session.style().audience == Audience::program) {
        if (response && response->member("causes").is_array() && response->member("causes").size() == 0 &&
            !session.prints_json()) {
            fprintf(stderr, "bctl: %s", no_cause_text(session).c_str()); // for a log; a script gets an empty list
        }
        return session.show_rows(response, "causes", kCauseFields);
    }
    return session.print(causes_text(session, response->member("causes")));
}

} // namespace pgbalancer::bctl
