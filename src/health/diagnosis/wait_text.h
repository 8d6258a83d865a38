// wait_text.h: the words, commands and advice from which the policies write a WaitExplanation. Pure.
#pragma once

#include "health/diagnosis/wait_policy.h"

#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer::wait_text {

inline constexpr const char *kLimitIdleTransactions = "Make the application end its transactions before it does other "
                                                      "work; idle_transaction_timeout limits idle transactions.";
inline constexpr const char *kLookForLocks =
    "Check in pg_stat_activity whether the statements wait for a lock; canceling them would then not help.";
inline constexpr const char *kLetWorkFinish =
    "A stopped statement loses all its work, so let a migration, an index build or a backup finish if you can.";

std::string span_text(int64_t ms);
std::string counted(uint64_t count, std::string_view one, std::string_view many);
// Returns " (a, b)" with those details that are known.
std::string in_brackets(std::vector<std::string> details);
std::string name_of_session(const HeldConnection &held);
std::string name_of_prepared(uint32_t xid, const PreparedTransaction &prepared);
std::string state_text(const HeldConnection &held);
std::string enclosed(std::string_view text, char quote, std::string_view inner_quote);
// Quotes a word for the shell. It uses no backslash, because bctl would print two.
std::string shell_quoted(std::string_view word);
// Returns an empty text if psql would take the database's name for a connection string.
std::string psql_command(const ServerActivity &server, std::string_view sql, std::string_view database = "postgres");
std::string terminating(const ServerActivity &server, std::string_view condition);
// An SQL condition for as many of the processes as fit into a command.
std::string is_among(std::span<const int32_t> pids);

// Collects the sentences and the advice of one explanation.
class ExplanationWriter {
  public:
    ExplanationWriter(WaitCause cause, NodeNumber node) : ExplanationWriter(cause, to_integer(node)) {}
    explicit ExplanationWriter(WaitCause cause, int32_t subject = 0) {
        result_.cause = cause;
        result_.subject = subject;
    }

    // Adds a sentence. `for_clients` is its form without names, if that differs.
    void say(const std::string &text, const std::optional<std::string> &for_clients = {});
    // Lets the next say() continue the last sentence.
    void continue_sentence();
    // Ends the last sentence with a text that other callers and the log do not get. Only one such text is kept.
    void tell_operators(std::string_view detail);
    void advise(std::string_view advice, const std::string &command = {}, WaitRemedy remedy = WaitRemedy::none);
    // `remedy` is cancel_sessions or end_sessions.
    void advise_on_sessions(std::string_view advice, const HeldList &sessions, WaitRemedy remedy);
    // Gives `durable` first, and then the condition and the cost of stopping the sessions.
    void advise_stopping(const HeldList &culprits, std::string_view durable);
    void advise_resuming_replay(const ServerActivity &server);
    WaitExplanation finish(int64_t lasted_ms, std::string_view database = {}, std::string_view user = {});

  protected:
    bool can_print(const std::string &command) const;

    WaitExplanation result_;

  private:
    std::string sentence_;
    std::string hint_;
};

} // namespace pgbalancer::wait_text
