// top_command.cpp: bctl top, which lists the statements that take most time, and bctl advise.
#include "bctl/session.h"
#include "common/text_table.h"

namespace pgbalancer::bctl {

namespace {

// People get the first kTopColumns as a table, and the others on lines below each row.
constexpr size_t kTopColumns = 8;
constexpr Field kTopFields[] = {
    {"CALLS", "calls", Kind::number},
    {"EXECUTED", "executed_ms", Kind::milliseconds},
    {"WAITED", "waited_ms", Kind::milliseconds},
    {"P95", "p95_ms", Kind::milliseconds},
    {"STANDBYS", "standby_percent", Kind::percent},
    {"DATABASE", "database"},
    {"USER", "user"},
    {"APPLICATION", "application"},
    {"", "statement"},
    {"on the primary: ", "primary_reasons"},
    {"errors: ", "errors"},
    {"probes: ", "probes"},
    {"pins: ", "pins"},
};

// People get the fields after the finding as lines below it.
constexpr size_t kAdviceHead = 4;
constexpr Field kAdviceFields[] = {
    {"", "topic"},
    {"", "database"},
    {"", "gain", Kind::number},
    {"", "finding"},
    {"Mostly: ", "statement"},
    {"Change: ", "change"},
    {"            ", "sql"},
    {"            ", "command"},
    {"Effect: ", "effect"},
    {"Risk:   ", "risk"},
};

std::string person_text(const Json &object, const char *path, Kind kind = Kind::text) {
    return value_text(object.at(path), kind, Audience::person).value_or("-");
}

std::string lines_below(const Json &row, std::span<const Field> fields) {
    std::string text;
    for (const Field &field : fields) {
        if (const std::string value = person_text(row, field.path); value != "-") {
            text += fmt::format("   {}{}\n", field.title, value);
        }
    }
    return text;
}

// Replaces each list of a statement by a text such as "23505 (7), 40001 (2)".
void flatten_tallies(Json &statement) {
    for (const Field &field : std::span(kTopFields).subspan(kTopColumns + 1)) {
        std::string text;
        for (const Json &tally : statement.member(field.path).elements()) {
            const Json detail = tally.member("detail");
            text += fmt::format("{}{}{}{} ({})", text.empty() ? "" : ", ", tally.member("name").string().value_or(""),
                                detail.string() ? ": " : "", detail.string().value_or(""),
                                person_text(tally, "count", Kind::number));
        }
        statement.set(field.path, text);
    }
}

CommandResult<std::string> top_text(const Json &response, OutputStyle style) {
    const Json statements = response.member("statements");
    for (Json &statement : statements.elements()) {
        flatten_tallies(statement);
    }
    if (style.audience == Audience::program) {
        return rows_text(statements, kTopFields, style);
    }
    const auto rows = row_texts(statements, std::span(kTopFields).first(kTopColumns), style);
    if (!rows) {
        return rows.error();
    }
    auto row = rows->begin();
    std::string text = *row++;
    for (const Json &statement : statements.elements()) {
        text += fmt::format("{}{}{}\n", *row++,
                            statement.member("statement").is_null() ? "   (empty, or not read by pgbalancer)\n" : "",
                            lines_below(statement, std::span(kTopFields).subspan(kTopColumns)));
        if (const std::string running = person_text(statement, "running", Kind::number);
            running != "0" && running != "-") {
            text += fmt::format("   still running: {}, for up to {}\n", running,
                                person_text(statement, "longest_running_ms", Kind::milliseconds));
        }
    }
    text += fmt::format("{} of {} statements in the last {}.\n", statements.size(),
                        person_text(response, "total", Kind::number), person_text(response, "seconds", Kind::seconds));
    if (!response.member("others").is_null()) {
        text += fmt::format("Lighter statements with {} calls and {} did not fit into top_statements.\n",
                            person_text(response, "others.calls", Kind::number),
                            person_text(response, "others.executed_ms", Kind::milliseconds));
    }
    return folded(text, style.width, 5);
}

CommandResult<std::string> advice_text(const Json &response, OutputStyle style) {
    const Json advice = response.member("advice");
    auto table = rows_text(advice, kAdviceFields, style); // also checks the types
    const std::string basis = fmt::format("{} calls in the last {}", person_text(response, "calls", Kind::number),
                                          person_text(response, "seconds", Kind::seconds));
    if (table && advice.size() == 0) {
        const std::string nothing = fmt::format("There is nothing to advise, judging by {}.\n", basis);
        if (style.audience == Audience::person) {
            return nothing;
        }
        fprintf(stderr, "bctl: %s", nothing.c_str()); // a script gets an empty list
    }
    if (!table || style.audience == Audience::program) {
        return table;
    }
    std::string text;
    for (size_t i = 0; i < advice.size(); i++) {
        text += fmt::format("{}. {}\n{}\n", i + 1, person_text(advice.element(i), "finding"),
                            lines_below(advice.element(i), std::span(kAdviceFields).subspan(kAdviceHead)));
    }
    return text + fmt::format("Based on {}. After a change, \"bctl top --reset\" begins a new count.\n", basis);
}

ExitCode show_survey(Session &session, const std::string &path, const char *member, decltype(top_text) to_text) {
    const auto response = session.api().get(path);
    const ExitCode shown = !response || session.prints_json() ? session.show_rows(response, member, {})
                                                              : session.print(to_text(*response, session.style()));
    if (shown != ExitCode::done || response->member("silent_workers").size() == 0) {
        return shown;
    }
    return session.fail({ExitCode::failed, "the figures lack these workers, which do not respond: " +
                                               terminal_safe(response->member("silent_workers").dump())});
}

} // namespace

ExitCode show_top(Session &session, const CommandLine &line) {
    if (line.reset) {
        return line.user || line.database || line.application
                   ? session.fail(usage_failure("--reset forgets all statements, so it takes no filter"))
                   : session.show_outcome(session.api().change("POST", "statements/reset", Json::object()));
    }
    std::string path = "statements?sort=" + path_segment(line.sort.value_or("total"));
    const auto add = [&path](const char *name, const std::optional<std::string> &value) {
        path += value ? fmt::format("&{}={}", name, path_segment(*value)) : "";
    };
    add("user", line.user);
    add("database", line.database);
    add("application", line.application);
    add("limit", line.limit);
    return show_survey(session, path, "statements", top_text);
}

ExitCode show_advice(Session &session, const CommandLine &) {
    return show_survey(session, "advice", "advice", advice_text);
}

} // namespace pgbalancer::bctl
