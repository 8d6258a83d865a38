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
    // The timeout is checked here and not by a deadline, so a late answer still counts until the next sample is due.
    if (connection_.is_busy()) {
        if (now - began_ > timeout_) {
            close();
        }
        return;
    }
    if (!target_ || now < not_before_) {
        return;
    }
    if (connection_.is_idle()) {
        question();
    } else if (opened_ == 0ns || now - opened_ >= kReopenSpacing) {
        began_ = opened_ = now;
        connection_.open(*target_, NodeConnection::kNoDeadline, [this] { prepare(); });
    }
}

void PositionLink::prepare() {
    details_due_ = settings_due_ = 0ns;
    connection_.query(kPreparePositionQuestion, NodeConnection::kNoDeadline, [this](const PGresult &answer) {
        if (PQresultStatus(&answer) == PGRES_COMMAND_OK && connection_.is_idle()) {
            question();
        } else {
            on_position_answer(answer); // reports the error
        }
    });
}

void PositionLink::question() {
    began_ = monotonic_now();
    asked_us_ = std::chrono::duration_cast<std::chrono::microseconds>(began_).count();
    if (began_ >= settings_due_) {
        connection_.query(kSettingsQuestion, NodeConnection::kNoDeadline,
                          [this](const PGresult &answer) { on_settings_answer(answer); });
    } else {
        connection_.query(kPositionQuestion, NodeConnection::kNoDeadline,
                          [this](const PGresult &answer) { on_position_answer(answer); });
    }
}

void PositionLink::on_settings_answer(const PGresult &answer) {
    if (!connection_.is_idle()) {
        owner_.on_position_lost(node_);
        return;
    }
    ServerSettings settings = read_settings_answer(answer);
    settings_due_ = monotonic_now() + (settings.refusal.empty() ? kSettingsSpacing : kRefusedSpacing);
    owner_.on_settings(node_, std::move(settings), asked_us_);
    question();
}

// Called right after a position has arrived, so that the details query does not delay the next position.
// The details query is repeated even after an error, because a missing privilege may be granted later.
void PositionLink::ask_details() {
    const auto now = monotonic_now();
    if (connection_.is_idle() && now >= details_due_) {
        details_due_ = now + kDetailsSpacing;
        began_ = now;
        connection_.query(kDetailsQuestion, NodeConnection::kNoDeadline, [this](const PGresult &answer) {
            const bool has_rows = PQresultStatus(&answer) == PGRES_TUPLES_OK;
            owner_.on_details(node_, has_rows ? read_details_answer(answer) : NodeDetails{});
        });
    }
}

void PositionLink::on_position_answer(const PGresult &answer) {
    auto sample = PQresultStatus(&answer) == PGRES_TUPLES_OK ? read_position_answer(answer) : std::nullopt;
    if (sample) {
        complaint_.clear();
        sample->asked_us = asked_us_;
        owner_.on_position(node_, *sample);
        ask_details();
        return;
    }
    const std::string_view sqlstate = result_sqlstate(answer);
    if (sqlstate.empty() || classify_refusal(sqlstate) == ProbeOutcome::alive) {
        complain(result_error(answer));
    }
    connection_.close();
    owner_.on_position_lost(node_);
}

void PositionLink::on_failure(const NodeConnection::Failure &failure) {
    // Log only refusals. The health check reports a server that does not answer.
    if (failure.is_refusal()) {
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
    if (!connection_.is_closed()) {
        connection_.close();
        owner_.on_position_lost(node_);
    }
}

} // namespace pgbalancer
