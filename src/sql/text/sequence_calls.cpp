#include "sql/sequence_calls.h"

#include "common/text.h"
#include "sql/statement_text.h"
#include "sql/text/token_reader.h"

#include <algorithm>
#include <iterator>
#include <utility>

namespace pgbalancer {

namespace {

struct Call {
    std::string_view name;
    const char *begin;     // start of the name, including any schema
    const char *arguments; // position after the opening parenthesis
    const char *end = nullptr;
};

// Finds the calls of currval, lastval, nextval and setval. A call inside the arguments of another such call is not
// listed separately.
std::vector<Call> calls_in(std::string_view sql, LexRules rules) {
    static constexpr std::string_view kNames[] = {"currval", "lastval", "nextval", "setval"};
    std::vector<Call> calls;
    TokenReader tokens(sql, rules);
    for (SqlToken name, before, schema; (name = tokens.next()); schema = std::exchange(before, name)) {
        const auto *known =
            std::ranges::find_if(kNames, [word = name.unquoted()](auto one) { return spells(word, one); });
        if (known == std::end(kNames) || (before.is(".") && !spells(schema.unquoted(), "pg_catalog")) ||
            !tokens.take("(")) {
            continue;
        }
        const char *const arguments = tokens.rest().data();
        for (int depth = 1; const SqlToken token = tokens.next();) {
            depth += token.is("(") ? 1 : token.is(")") ? -1 : 0;
            if (depth == 0) {
                calls.push_back({*known, (before.is(".") ? schema : name).text.data(), arguments, token.text.data()});
                break;
            }
        }
    }
    return tokens.rest().empty() && has_safe_bytes(sql, rules) ? std::move(calls) : std::vector<Call>();
}

// A subquery for the sequences that the open transaction has used, recognized by the locks that it holds on them.
constexpr std::string_view kSequencesUsedInTransaction =
    "(SELECT l.relation FROM pg_catalog.pg_locks l JOIN pg_catalog.pg_class c ON c.oid OPERATOR(pg_catalog.=) "
    "l.relation WHERE l.pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid() AND l.mode OPERATOR(pg_catalog.=) "
    "'RowExclusiveLock' AND c.relkind OPERATOR(pg_catalog.=) 'S')";

// Returns the SQL that replaces the call, or "" to keep the call. The server supplies any value that is not known.
std::string replacement_for(const Call &call, const SequenceValueSet &values, CallTime when) {
    const bool later = when == CallTime::later;
    if (call.name == "lastval") {
        if (!values.last) {
            return {};
        }
        const std::string value = std::to_string(*values.last) + "::pg_catalog.int8";
        return later ? std::string("(SELECT CASE WHEN EXISTS ")
                           .append(kSequencesUsedInTransaction)
                           .append(" THEN pg_catalog.lastval() ELSE " + value + " END AS lastval)")
                     : "(SELECT " + value + " AS lastval)";
    }
    if (call.name != "currval" || values.current.empty()) {
        return {};
    }
    const std::string argument(call.arguments, call.end);
    std::string out = "(SELECT COALESCE((SELECT k.v FROM (VALUES ";
    for (const SequenceValue &known : values.current) {
        out.append(&known == values.current.data() ? "(" : ", (");
        out.append(std::to_string(known.sequence)).append("::pg_catalog.oid, ");
        out.append(std::to_string(known.value)).append("::pg_catalog.int8)");
    }
    out.append(") k (s, v) WHERE k.s OPERATOR(pg_catalog.=) (").append(argument);
    out.append(")::pg_catalog.regclass::pg_catalog.oid");
    if (later) {
        out.append(" AND k.s OPERATOR(pg_catalog.<>) ALL ").append(kSequencesUsedInTransaction);
    }
    out.append("), pg_catalog.currval(").append(argument);
    return out.append(")) AS currval)");
}

} // namespace

void SequenceValueSet::add(SequenceValueSet newer) {
    if (newer.last) {
        last = newer.last;
    } else if (last) {
        // lastval() follows one sequence, which setval() may have changed since. If two sequences have that value, it
        // is unclear which one lastval() follows, so its value becomes unknown.
        const auto is_last = [this](const SequenceValue &known) { return known.value == *last; };
        const auto found = std::ranges::find_if(current, is_last);
        const bool one = found != current.end() && std::find_if(found + 1, current.end(), is_last) == current.end();
        for (const SequenceValue &number : newer.current) {
            const bool may_be = std::ranges::any_of(current, [&](const SequenceValue &known) {
                return known.sequence == number.sequence && is_last(known);
            });
            if (may_be) {
                last = one ? std::optional(number.value) : std::nullopt;
                break;
            }
        }
    }
    for (SequenceValue &number : newer.current) {
        std::erase_if(current, [&number](const auto &known) { return known.sequence == number.sequence; });
        current.push_back(number);
    }
}

void SequenceValueSet::drop(const std::vector<uint32_t> &sequences) {
    last.reset();
    std::erase_if(
        current, [&sequences](const SequenceValue &known) { return std::ranges::contains(sequences, known.sequence); });
}

std::string with_sequence_values(std::string_view sql, LexRules rules, const SequenceValueSet &values, CallTime when) {
    std::string out;
    const char *rest = sql.data();
    for (const Call &call : calls_in(sql, rules)) {
        const std::string known = replacement_for(call, values, when);
        if (!known.empty()) {
            out.append(rest, call.begin).append(known);
            rest = call.end + 1;
        }
    }
    return out.empty() ? out : out.append(rest, sql.data() + sql.size());
}

SequenceReads sequence_reads_in(std::string_view text) {
    return mentions(text, "currval")   ? SequenceReads::any
           : mentions(text, "lastval") ? SequenceReads::last
                                       : SequenceReads::nothing;
}

std::vector<std::string> sequences_named(std::string_view sql, LexRules rules, bool read) {
    std::vector<std::string> names;
    for (const Call &call : calls_in(sql, rules)) {
        std::string_view arguments(call.arguments, call.end);
        const std::string literal = take_string_constant(arguments);
        if (literal.empty() || (read ? call.name != "currval" : call.name != "nextval" && call.name != "setval")) {
            continue;
        }
        std::string_view name = literal;
        const bool quoted = name.ends_with('"');
        name.remove_suffix(quoted ? 1 : 0);
        name.remove_prefix(name.find_last_of(quoted ? '"' : '.') + 1); // npos + 1 is 0
        names.push_back(quoted ? std::string(name) : lower_case(name));
    }
    return names;
}

} // namespace pgbalancer
