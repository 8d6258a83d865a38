#include "health/position_link.h"

#include "common/clock.h"
#include "common/log.h"
#include "health/details_question.h"
#include "health/position_question.h"
#include "pgclient/server_text.h"

#include <utility>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

constexpr auto kReopenSpacing = 1s;
constexpr auto kRefusedSpacing = 10s;
constexpr auto kDetailsSpacing = 2s;
constexpr auto kSettingsSpacing = 1s;

} // namespace

void PositionLink::configure(std::optional<NodeTarget> target, std::chrono::milliseconds timeout) {
    timeout_ = timeout;
    if (target != target_) {
        close();
        target_ = std::move(target);
        opened_ = not_before_ = 0ns;
    }
}

void PositionLink::ask() {
    const auto now = monotonic_now();
    const auto stage = connection_.stage();
    if (stage == NodeConnection::Stage::connecting || stage == NodeConnection::Stage::asking) {
        if (now - began_ > timeout_) {
            close();
        }
        return;
    }
    if (!target_ || now < not_before_) {
        return;
    }
    if (stage == NodeConnection::Stage::idle) {
        question();
    } else if (opened_ == 0ns || now - opened_ >= kReopenSpacing) {
        began_ = opened_ = now;
        connection_.open(*target_);
    }
}

void PositionLink::on_connection_open() {
    prepared_ = asks_details_ = asks_settings_ = false;
    details_due_ = settings_due_ = 0ns;
    connection_.ask(kPreparePositionQuestion);
}

void PositionLink::question() {
    began_ = monotonic_now();
    asked_us_ = std::chrono::duration_cast<std::chrono::microseconds>(began_).count();
    asks_settings_ = began_ >= settings_due_;
    connection_.ask(asks_settings_ ? kSettingsQuestion : kPositionQuestion);
}

void PositionLink::on_settings_answer(const PGresult &answer) {
    if (connection_.stage() != NodeConnection::Stage::idle) {
        owner_.on_position_lost(node_);
        return;
    }
    ServerSettings settings = read_settings_answer(answer);
    settings_due_ = monotonic_now() + (settings.refusal.empty() ? kSettingsSpacing : kRefusedSpacing);
    owner_.on_settings(node_, std::move(settings), asked_us_);
    question();
}

// Called right after a position has arrived, so that the details query does not delay the next position.
void PositionLink::ask_details() {
    const auto now = monotonic_now();
    if (connection_.stage() == NodeConnection::Stage::idle && now >= details_due_) {
        details_due_ = now + kDetailsSpacing;
        asks_details_ = true;
        began_ = now;
        connection_.ask(kDetailsQuestion);
    }
}

// The details query is repeated even after an error, because a missing privilege may be granted later.
void PositionLink::on_details_answer(const PGresult &answer) {
    asks_details_ = false;
    const bool answered = PQresultStatus(&answer) == PGRES_TUPLES_OK;
    owner_.on_details(node_, answered ? read_details_answer(answer) : NodeDetails{});
}

void PositionLink::on_connection_answer(const PGresult &answer) {
    if (asks_details_) {
        on_details_answer(answer);
        return;
    }
    if (asks_settings_) {
        on_settings_answer(answer);
        return;
    }
    if (!prepared_ && PQresultStatus(&answer) == PGRES_COMMAND_OK &&
        connection_.stage() == NodeConnection::Stage::idle) {
        prepared_ = true;
        question();
        return;
    }
    auto sample = PQresultStatus(&answer) == PGRES_TUPLES_OK ? read_position_answer(answer) : std::nullopt;
    if (sample) {
        complaint_.clear();
        sample->asked_us = asked_us_;
        owner_.on_position(node_, *sample);
        ask_details();
        return;
    }
    const char *sqlstate = PQresultErrorField(&answer, PG_DIAG_SQLSTATE);
    if (sqlstate == nullptr || classify_refusal(sqlstate) == ProbeOutcome::alive) {
        const std::string why = tidy_message(PQresultErrorMessage(&answer));
        complain(why.empty() ? "unexpected query result" : why);
    }
    connection_.close();
    owner_.on_position_lost(node_);
}

void PositionLink::on_connection_failed(const NodeConnection::Failure &failure) {
    // Log only refusals. The health check reports a server that does not answer.
    if (failure.needs_password || classify_refusal(find_sqlstate(failure.message)) == ProbeOutcome::alive) {
        complain(tidy_message(failure.message));
    }
    owner_.on_position_lost(node_);
}

void PositionLink::complain(std::string why) {
    if (why == complaint_) {
        not_before_ = monotonic_now() + kRefusedSpacing;
    } else {
        log_at(LogLevel::warning, "node {}: could not read the replication position: {}", id_, why);
        complaint_ = std::move(why);
    }
}

void PositionLink::close() {
    if (connection_.stage() != NodeConnection::Stage::closed) {
        connection_.close();
        owner_.on_position_lost(node_);
    }
}

} // namespace pgbalancer
