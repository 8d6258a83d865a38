#include "child/session/look_ahead.h"

#include "child/session/session.h"
#include "sql/statement_text.h"

#include <algorithm>
#include <utility>
#include <vector>

namespace pgbalancer {

namespace {

bool visit_query(Session &session, std::string_view text, const StatementVisitor &visit) {
    const StatementRef &whole = session.last_statement();
    text = whole ? whole->readable(text) : text;
    if (!whole || whole->what().kind != StatementKind::multiple) {
        return visit({whole, text});
    }
    return std::ranges::all_of(split_statements(text, session.settings.lex_rules()),
                               [&](std::string_view part) { return visit({classify_for(session, part), part}); });
}

// The statements that the batch's own Parse messages define.
class DefinedAhead {
  public:
    const StatementAhead &define(std::string_view name, StatementAhead parsed) {
        if (name.empty()) {
            return unnamed_ = std::move(parsed);
        }
        return named_.emplace_back(name, std::move(parsed)).second;
    }

    StatementAhead bind(Session &session, std::string_view name, std::string_view values) const {
        if (name.empty() && unnamed_.statement) {
            return {unnamed_.statement, unnamed_.text, values};
        }
        const auto parsed = std::ranges::find(named_.rbegin(), named_.rend(), name, &Named::first);
        if (parsed != named_.rend()) {
            return {parsed->second.statement, parsed->second.text, values};
        }
        const ClientStatement *earlier = session.statements.find(name);
        if (earlier == nullptr || !earlier->statement) {
            return {{}, {}, values};
        }
        return {earlier->statement->statement(), earlier->statement->readable_text(), values};
    }

  private:
    using Named = std::pair<std::string_view, StatementAhead>;

    StatementAhead unnamed_;
    std::vector<Named> named_;
};

} // namespace

bool for_each_statement_ahead(Session &session, std::string_view data, const StatementVisitor &visit) {
    DefinedAhead defined;
    for (bool is_first = true; data.size() >= kHeaderBytes; is_first = false) {
        const MessageHeader header = read_header(data.data());
        if (check_frontend_header(header) != FrontendCheck::ok || data.size() < header.total()) {
            return false;
        }
        const std::string_view body = data.substr(kHeaderBytes, header.body());
        data.remove_prefix(header.total());
        if (header.type == 'S') {
            return true;
        }
        if (header.type == 'Q' || header.type == 'F') {
            return is_first && header.type == 'Q' && visit_query(session, until_nul(body), visit);
        }
        if (header.type != 'P' && header.type != 'B') {
            continue;
        }
        FieldReader fields(body);
        const std::string_view first = fields.string();
        const std::string_view second = fields.string();
        if (!fields.ok()) {
            return false;
        }
        if (header.type == 'B') {
            if (!visit(defined.bind(session, second, fields.rest()))) {
                return false;
            }
            continue;
        }
        StatementRef parsed = is_first ? session.last_statement() : classify_for(session, second);
        const std::string_view text = parsed ? parsed->readable(second) : second;
        if (!visit(defined.define(first, {std::move(parsed), text, {}, false}))) {
            return false;
        }
    }
    return false;
}

} // namespace pgbalancer
