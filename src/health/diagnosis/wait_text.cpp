#include "health/diagnosis/wait_text.h"

#include "common/text.h"

#include <algorithm>
#include <fmt/format.h>

namespace pgbalancer::wait_text {

namespace {

template <size_t N> void set_visible(FixedText<N> &field, std::string_view text) {
    field.set(shortened(visible(text), field.kMaxBytes));
}

} // namespace

std::string span_text(int64_t ms) {
    const int64_t seconds = std::max<int64_t>(ms / 1000, 1);
    return seconds < 120    ? fmt::format("{} s", seconds)
           : seconds < 7200 ? fmt::format("{} min", seconds / 60)
                            : fmt::format("{} h", seconds / 3600);
}

std::string counted(uint64_t count, std::string_view one, std::string_view many) {
    return fmt::format("{} {}", count, count == 1 ? one : many);
}

std::string in_brackets(std::vector<std::string> details) {
    std::erase(details, "");
    return details.empty() ? "" : fmt::format(" ({})", fmt::join(details, ", "));
}

std::string state_text(const HeldConnection &held) {
    const char *state = held.is_running ? "running a statement" : held.in_transaction ? "idle in transaction" : "idle";
    return fmt::format("{} for {}", state, span_text(held.state_ms));
}

std::string enclosed(std::string_view text, char quote, std::string_view inner_quote) {
    std::string result(1, quote);
    for (const char c : text) {
        result += c == quote ? inner_quote : std::string_view(&c, 1);
    }
    return result + quote;
}

std::string shell_quoted(std::string_view word) {
    const bool is_plain = word.find_first_of("$`\"!") == std::string_view::npos;
    return is_plain ? fmt::format("\"{}\"", word) : enclosed(word, '\'', R"('"'"')");
}

std::string psql_command(const ServerActivity &server, std::string_view sql, std::string_view database) {
    if (database.empty() || database.find_first_of("=:") != std::string_view::npos) {
        return {};
    }
    return fmt::format("psql -h {} -p {} -U postgres -d {} -c {}", shell_quoted(server.host), server.port,
                       database == "postgres" ? "postgres" : shell_quoted(database), shell_quoted(sql));
}

std::string terminating(const ServerActivity &server, std::string_view condition) {
    return psql_command(server,
                        fmt::format("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE {}", condition));
}

std::string is_among(std::span<const int32_t> pids) {
    return fmt::format("pid IN ({})", fmt::join(pids.first(std::min<size_t>(pids.size(), 100)), ", "));
}

std::string name_of_session(const HeldConnection &held) {
    return fmt::format("session {}{}", held.session, in_brackets({held.application, held.address}));
}

std::string name_of_prepared(uint32_t xid, const PreparedTransaction &prepared) {
    return fmt::format(
        "prepared transaction{}{}", prepared.identifier ? " " + enclosed(*prepared.identifier, '\'', "''") : "",
        in_brackets({fmt::format("XID {}", xid), "user " + prepared.user, "database " + prepared.database}));
}

void ExplanationWriter::say(const std::string &text, const std::optional<std::string> &for_clients) {
    sentence_ += (sentence_.empty() ? "" : " ") + text;
    const std::string &hint = for_clients ? *for_clients : text;
    hint_ += (hint_.empty() || hint.empty() ? "" : " ") + hint;
}

void ExplanationWriter::continue_sentence() { sentence_.back() = hint_.back() = ';'; }

void ExplanationWriter::tell_operators(std::string_view detail) {
    if (!detail.empty()) {
        set_visible(result_.detail, fmt::format(": {}", detail));
        result_.detail_at = static_cast<uint32_t>(visible(sentence_).size() - 1);
    }
}

// A command that would have to be changed for display is left out, because it would do something else.
bool ExplanationWriter::can_print(const std::string &command) const {
    return visible(command) == command && !command.contains('\\') && command.size() <= result_.command.kMaxBytes;
}

void ExplanationWriter::advise(std::string_view advice, const std::string &command, WaitRemedy remedy) {
    set_visible(result_.advice, advice);
    result_.command.set(can_print(command) ? command : "");
    result_.remedy = remedy;
}

void ExplanationWriter::advise_on_sessions(std::string_view advice, const HeldList &sessions, WaitRemedy remedy) {
    const std::span ids(result_.sessions.data(), std::min(sessions.size(), result_.sessions.size()));
    std::ranges::transform(std::span(sessions).first(ids.size()), ids.begin(), &HeldConnection::session);
    std::ranges::sort(ids);
    result_.session_count = static_cast<uint32_t>(ids.size());
    const char *verb = remedy == WaitRemedy::cancel_sessions ? "cancel" : "end";
    advise(advice, fmt::format("bctl sessions {} {}", verb, fmt::join(ids, " ")), remedy);
}

// Cancelling is enough for a statement that is a transaction of its own. Other sessions would keep the connection.
void ExplanationWriter::advise_stopping(const HeldList &culprits, std::string_view durable) {
    const std::span chosen(culprits.data(), std::min(culprits.size(), result_.sessions.size()));
    const bool cancels = std::ranges::all_of(chosen, [](const HeldConnection *held) {
        return held->is_running && !held->in_transaction && held->pin_reason.empty();
    });
    const bool may_be_job =
        std::ranges::any_of(chosen, [](const HeldConnection *held) { return held->is_running && !held->is_query; });
    const std::string stop =
        cancels
            ? fmt::format("cancel {}; the application gets errors", counted(chosen.size(), "statement", "statements"))
            : fmt::format("end {}; open transactions are rolled back, and the application gets errors",
                          counted(chosen.size(), "session", "sessions"));
    advise_on_sessions(fmt::format("{} Only if other clients cannot wait, {}.{}{}", durable, stop,
                                   may_be_job ? " " : "", may_be_job ? kLetWorkFinish : ""),
                       culprits, cancels ? WaitRemedy::cancel_sessions : WaitRemedy::end_sessions);
}

void ExplanationWriter::advise_resuming_replay(const ServerActivity &server) {
    advise("Unless the pause is intended, resume replay as a superuser. Read the standby's log first: if it "
           "has paused because a setting is too low, resuming stops the server.",
           psql_command(server, "SELECT pg_wal_replay_resume()"));
}

WaitExplanation ExplanationWriter::finish(int64_t lasted_ms, std::string_view database, std::string_view user) {
    result_.waited_ms = lasted_ms;
    result_.database.set(database);
    result_.user.set(user);
    set_visible(result_.sentence, sentence_);
    set_visible(result_.hint, hint_);
    return result_;
}

} // namespace pgbalancer::wait_text
