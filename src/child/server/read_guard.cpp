#include "child/server/read_guard.h"

#include "child/protocol/pipeline.h"
#include "sql/statement_text.h"

namespace pgbalancer {

namespace {

// How much memory a guard keeps allocated from one read to the next.
constexpr size_t kKeptBytes = 4096;
constexpr size_t kKeptStatements = 16;

void empty(std::string &text) {
    if (text.capacity() > kKeptBytes) {
        std::string().swap(text);
    } else {
        text.clear();
    }
}

} // namespace

Refusal refusal_of(std::string_view sqlstate, std::string_view routine) {
    // 25006: read-only. 0A000: not supported in recovery or for unlogged relations. 55000: not possible in recovery.
    if (sqlstate == "25006" || sqlstate == "0A000" || sqlstate == "55000") {
        return Refusal::permanent;
    }
    // The read conflicts with WAL replay. 55P03: it has waited for a lock, which the primary may have released already.
    if (sqlstate == "40001" || sqlstate == "40P01" || sqlstate == "55P03") {
        return Refusal::temporary;
    }
    // The server is shutting down or starting. Cancel requests and timeouts have 57014, and do not match.
    if (sqlstate.starts_with("57P")) {
        return Refusal::temporary;
    }
    // A missing role in SET, and a missing label of an enum, are reported as invalid values.
    if (routine == "call_string_check_hook" || routine == "enum_in" || routine == "enum_recv") {
        return Refusal::temporary;
    }
    const std::string_view sqlclass = sqlstate.substr(0, 2);
    // Errors about names (42, 3D, 3F) may mean that the standby's catalog lags. Connection, resource, system and
    // internal errors (08, 53, 58, XX) are problems of that server alone.
    for (const std::string_view its_own : {"42", "3D", "3F", "08", "53", "58", "XX"}) {
        if (sqlclass == its_own) {
            return Refusal::temporary;
        }
    }
    return Refusal::none;
}

bool may_be_held(char type) {
    switch (type) {
    case '1': // ParseComplete
    case '2': // BindComplete
    case '3': // CloseComplete
    case 't': // ParameterDescription
    case 'T': // RowDescription
    case 'n': // NoData
    case 'N': // NoticeResponse
    case 'S': // ParameterStatus: does not end the holding
    case 'E': // ErrorResponse: ends the read
        return true;
    default: return false;
    }
}

void ReadGuard::begin(std::string_view batch) {
    batch_ = batch;
    state_ = State::holding;
    why_ = Refusal::none;
    limit_ = Limit::none;
    completed_ = 0;
}

void ReadGuard::end() {
    state_ = State::none;
    empty(batch_);
    empty(held_);
    before_.clear();
    if (before_.capacity() > kKeptStatements) {
        before_ = {};
    }
}

size_t ReadGuard::answered_bytes() const {
    BatchReader reader(batch_);
    for (size_t left = completed_; left > 0 && reader.next() == BatchReader::Step::message;) {
        if (reader.type() == 'Q') {
            return 0;
        }
        left -= static_cast<size_t>(reader.type() == 'E');
    }
    return reader.bytes();
}

std::string ReadGuard::rest(LexRules rules, bool utf8) const {
    BatchReader reader(batch_);
    if (completed_ == 0 || reader.next() != BatchReader::Step::message || reader.type() != 'Q') {
        return batch_.substr(answered_bytes());
    }
    const std::string text = statement_rest(FieldReader(reader.body()).string(), completed_, rules, utf8);
    std::string message;
    MessageWriter w(message);
    if (text.empty()) {
        w.begin('S').end(); // no statement is left, but the client still needs ReadyForQuery
    } else {
        w.begin('Q').string(text).end();
    }
    return message;
}

bool ReadGuard::hold(std::string_view message) {
    if (held_.size() + message.size() > (has_row_limit() ? kMaxHeldRowBytes : kMaxHeldBytes)) {
        return false;
    }
    held_ += message;
    return true;
}

void ReadGuard::limit_rows(bool fetches_rest) {
    size_t statements = 0;
    for (BatchReader reader(batch_); reader.next() == BatchReader::Step::message;) {
        statements += static_cast<size_t>(reader.type() == 'E');
    }
    limited_statement_ = statements - 1;
    limit_ = fetches_rest ? Limit::fetches_rest : Limit::refuses_rest;
    empty(rest_of_result_);
}

void ReadGuard::hold_limited(std::string_view message) {
    bool fits = false;
    if (message[0] == 's') {
        fits = std::exchange(limit_, Limit::reached) == Limit::fetches_rest && hold(message);
    } else {
        fits = is_beyond_limit() ? rest_of_result_.append(message).size() <= kMaxHeldBytes : hold(message);
    }
    if (!fits) {
        refuse(Refusal::row_limit);
    }
}

} // namespace pgbalancer
