// server_own_replies.cpp: how a ServerConnection handles the replies to pgbalancer's own statements, which clients
// never see.
#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "child/session/session.h"
#include "common/log.h"
#include "common/words.h"

#include <utility>

namespace pgbalancer {

// -- Replies to statements that were sent ahead (sent_ahead.h).

// Returns false if the message is not a reply to a statement sent ahead. The caller then handles it as usual.
bool ServerConnection::take_reply_ahead(char type, std::string_view body) {
    const std::string_view replies = ahead_.numbers != nullptr ? "2DCNEZ" : "12DCNE";
    if (replies.find(type) == std::string_view::npos || (type == 'E' && read_report(body).fatal())) {
        return false;
    }
    if (ahead_.numbers != nullptr) {
        take_numbers_ahead(type, body);
    } else if (type == 'C') {
        ahead_.settings--;
    } else if (type == 'E') {
        on_settings_refused(read_report(body), body);
    }
    return true;
}

void ServerConnection::take_numbers_ahead(char type, std::string_view body) {
    NumbersAhead &question = *ahead_.numbers;
    if (type == 'D') {
        append_columns(body, question.answer);
    } else if (type == 'E') {
        const ServerReport report = read_report(body);
        question.failed = true;
        question.nothing_drawn = report.sqlstate == "55000" && report.routine == "currval_oid";
        if (report.sqlstate == "26000") {
            mark_stale(); // a function has deallocated statements
        }
    } else if (type == 'Z') {
        const std::unique_ptr<NumbersAhead> answered = std::move(ahead_.numbers);
        pools_.on_numbers_ahead(*this, *answered);
    }
}

// Handles an error in the settings sent ahead. The server skips the session's messages and is in a failed transaction.
void ServerConnection::on_settings_refused(const ServerReport &report, std::string_view body) {
    if (session_ == nullptr || report.sqlstate == "57014") { // a cancel request must not end the session
        give_up();
        return;
    }
    const Error error{std::string(report.message), std::string(report.sqlstate)};
    on_own_query_done(*session_, Purpose::settings, &error, body);
    close();
}

// -- Replies to queries that a session or the pool waits for.

void ServerConnection::on_own_answer(Purpose purpose) {
    const bool failed = own_answer_.take_failed();
    switch (purpose) {
    case Purpose::cleanup:
    case Purpose::discard: on_cleaned_up(failed, purpose == Purpose::discard); return;
    case Purpose::defaults:
        pool_.take_default_isolation(*this, failed ? std::string() : own_answer_.take_value());
        return_to_pool();
        return;
    case Purpose::rights: // a role that cannot read the catalog still counts as allowed to log in
        pools_.on_login_rights(*this, own_answer_.take_value() != "f");
        return_to_pool();
        return;
    case Purpose::facts: on_facts(failed); return;
    case Purpose::inspection: pools_.on_inspected(*this, failed ? &own_answer_.error() : nullptr); return;
    case Purpose::numbers: on_numbers(failed); return;
    case Purpose::ticket: {
        const std::string answer = own_answer_.take_value();
        if (session_ != nullptr) {
            session_->options.on_ticket(*session_, failed ? nullptr : &answer, own_answer_.error());
        }
        return;
    }
    case Purpose::check: {
        const std::string answer = own_answer_.take_value();
        if (session_ != nullptr) {
            on_privilege_check(*session_, failed ? nullptr : &answer, own_answer_.error());
        }
        return;
    }
    default: {
        const std::string report = own_answer_.take_report();
        if (session_ != nullptr) {
            on_own_query_done(*session_, purpose, failed ? &own_answer_.error() : nullptr, report);
        }
        return;
    }
    }
}

void ServerConnection::on_cleaned_up(bool failed, bool discarded) {
    if (!failed && !expected().empty()) {
        return; // wait for the DISCARD ALL that follows the ROLLBACK
    }
    if (failed || transaction_status() != 'I') {
        close();
        return;
    }
    if (discarded) {
        established_.discard_all();
        drawn_here_.forget();
        drawn_here_.note_temporary(false);
        forget_statements();
    }
    publish_info({});
    return_to_pool();
}

void ServerConnection::on_facts(bool failed) {
    Database &known = pool_.known();
    if (failed) {
        known.abandon_facts();
        known.retry_ms = worker_.now_ms() + 1000;
        log_at(LogLevel::warning, "database {}: could not read the system catalogs for routing: {}", pool_.database(),
               own_answer_.error().message);
    } else {
        const std::string before(known.facts.function_of_all());
        known.finish_facts(worker_.now_ms());
        if (const std::string_view now = known.facts.function_of_all(); !now.empty() && now != before) {
            log_at(LogLevel::warning,
                   "database {}: all statements run on the primary, because a cast or operator for builtin types calls "
                   "the volatile function {}",
                   pool_.database(), visible(now));
        }
    }
    return_to_pool();
}

void ServerConnection::on_numbers(bool failed) {
    const std::string numbers = own_answer_.take_value();
    if (!pools_.on_numbers(*this, failed ? nullptr : &numbers)) {
        return;
    }
    if (session_ != nullptr) {
        on_own_query_done(*session_, Purpose::numbers, nullptr, {});
    } else {
        return_to_pool();
    }
}

} // namespace pgbalancer
