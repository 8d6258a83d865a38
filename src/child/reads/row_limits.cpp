#include "child/reads/row_limits.h"

#include "child/session/serving_worker.h"

#include <fmt/core.h>

#include <algorithm>
#include <string>
#include <utility>

namespace pgbalancer {

namespace {

constexpr uint32_t kMaxRowsBeyondLimit = 100;
constexpr int kLongestPause = 1024; // in runs of the statement

} // namespace

bool obeys_row_limit(const Classification &what) {
    return what.kind == StatementKind::show ||
           (what.only_queries && !what.copies_out && what.kind != StatementKind::empty);
}

bool skips_standby_for_limit(CachedStatement &statement) {
    uint16_t &left = statement.row_limit_pause.left;
    if (left == 0) {
        return false;
    }
    left--;
    return true;
}

void note_exceeded_limit(CachedStatement &statement) {
    CachedStatement::RowLimitPause &pause = statement.row_limit_pause;
    pause.left = pause.length; // one large result among small ones causes no pause
    pause.length = static_cast<uint16_t>(std::min(4 * pause.length + 2, kLongestPause));
}

void guard_row_limit(Session &session, std::string_view portal) {
    ServerConnection &server = *session.server();
    if (server.skipping() || !session.transaction.deferred() || !obeys_row_limit(session.last_statement()->what())) {
        return;
    }
    server.read_guard()->limit_rows(portal.empty());
    if (portal.empty()) {
        server.send_flush(); // shows when the limit is reached, so that a slow rest can be given up
        std::string execute;
        MessageWriter(execute).begin('E').string("").u32(kMaxRowsBeyondLimit).end();
        server.send_copy(execute);
        server.expect(Reply::execute, Purpose::rest_of_result);
    }
}

void end_limited_read(Session &session, ReadGuard &guard) {
    session.last_statement()->row_limit_pause = {};
    if (std::string rest = guard.take_rest_of_result(); !rest.empty()) {
        session.transaction.keep_rest_of_result(std::move(rest));
    }
}

Step continue_result(Session &session, int32_t limit) {
    if (awaits_answers(session)) {
        return Step::wait;
    }
    if (server_must_answer(session)) {
        return Step::next;
    }
    std::string &rest = *session.transaction.rest_of_result();
    int32_t rows = 0;
    size_t end = 0;
    for (; rest[end] != 'C' && (limit <= 0 || rows < limit); end += read_header(&rest[end]).total()) {
        rows += rest[end] == 'D' ? 1 : 0;
    }
    std::string out = rest.substr(0, end);
    rest.erase(0, end);
    if (limit > 0 && rows == limit) {
        MessageWriter(out).begin('s').end();
    } else if (std::string_view(rest).substr(kHeaderBytes).starts_with("SELECT")) {
        append_command_complete(out, fmt::format("SELECT {}", rows));
    } else {
        out += rest;
    }
    session.reply(out);
    return Step::done;
}

} // namespace pgbalancer
