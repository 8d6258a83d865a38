#include "child/state/probe.h"

#include "child/protocol/wire.h"
#include "common/text.h"
#include "shm/pool_layout.h"
#include "sql/catalog_facts.h"

#include <algorithm>
#include <bit>
#include <fmt/core.h>

namespace pgbalancer {

std::string_view pin_reason_text(uint16_t reasons) {
    static_assert(kPinnedByCatalog == 1U << (kPinReasonNames.size() - 1));
    // `sequence` tells an administrator that the session survives a switchover, so it must not hide another reason.
    reasons &= (reasons & (kPinnedBySetting | kPinnedByUnknown)) != 0 ? ~kPinnedBySequence : ~kNotPinned;
    const auto lowest = static_cast<size_t>(std::countr_zero(reasons));
    return lowest < kPinReasonNames.size() ? kPinReasonNames[lowest] : std::string_view();
}

std::string probe_cause(const Classification &what, uint32_t effects, const CatalogFacts &facts) {
    effects &= makes_only_transient_tables(what) ? kProbedEffects & ~kPinTempObject : kProbedEffects;
    if (effects == 0) {
        return {};
    }
    if (what.kind == StatementKind::unknown || what.kind == StatementKind::do_block) {
        return what.kind == StatementKind::unknown ? "unreadable" : "DO";
    }
    if ((effects & ~what.effects & kOpaque) != 0) {
        const std::string_view function = facts.opaque_function(what);
        if (what.by_words && facts.knows(what) && !facts.snapshot().functions.contains(std::string(function))) {
            return "unreadable"; // the name may be a key word
        }
        return !facts.knows(what) ? "catalog unknown" : function.empty() ? "other" : "function " + visible(function);
    }
    if ((effects & (kSetsSetting | kResets | kPinSetting)) != 0) {
        return "setting";
    }
    return (effects & kPinTempObject) != 0 ? "temporary object"
           : (effects & kOpaque) == 0      ? "session state"
           : (what.effects & kDdl) != 0    ? "DDL"
                                           : "other";
}

namespace {

// Quotes a setting's name independently of client_encoding, because the name may come from a session with another one.
std::string setting_name_literal(const std::string &name) {
    return std::ranges::all_of(name, is_ascii) || !is_utf8(name) ? quote_literal(name) : unconverted_literal(name);
}

// Appends the queries for the session's authorization and role. The role counts as a setting.
void append_role(std::string &sql, const ProbeRequest &question) {
    sql += R"sql(
SELECT 'authorization', 'session_authorization', session_user::pg_catalog.text
 WHERE pg_catalog.quote_ident(session_user)::pg_catalog.regrole::pg_catalog.oid OPERATOR(pg_catalog.<>) (
         SELECT usesysid FROM pg_catalog.pg_stat_get_activity(pg_catalog.pg_backend_pid()));
SELECT CASE WHEN pg_catalog.current_setting('role') OPERATOR(pg_catalog.<>) 'none'
             AND (l.rolsuper OR pg_catalog.current_setting('is_superuser') OPERATOR(pg_catalog.=) 'on'
                  OR EXISTS (SELECT 1 FROM pg_catalog.pg_settings
                              WHERE source OPERATOR(pg_catalog.=) 'session'
                                AND (context OPERATOR(pg_catalog.<>) 'user' OR name OPERATOR(pg_catalog.=) 'temp_tablespaces')))
            THEN 'role' ELSE 'setting' END, 'role', pg_catalog.current_setting('role')
  FROM pg_catalog.pg_roles l
 WHERE l.rolname OPERATOR(pg_catalog.=) session_user AND (pg_catalog.current_setting('role') OPERATOR(pg_catalog.<>) 'none')sql";
    // Also report the role "none" if connections may start with a role, by ALTER ROLE … SET role.
    sql += question.role ? " OR true" : R"sql( OR EXISTS (
         SELECT 1 FROM pg_catalog.pg_db_role_setting s, pg_catalog.unnest(s.setconfig) c
          WHERE c OPERATOR(pg_catalog.~~) 'role=%' AND s.setrole OPERATOR(pg_catalog.=) ANY (ARRAY[0::pg_catalog.oid, l.oid])))sql";
    sql += ");";
}

// Appends the queries for the settings. One scan of pg_settings takes longer than the whole rest of the probe.
void append_settings(std::string &sql, const ProbeRequest &question) {
    sql += R"sql(
WITH s AS MATERIALIZED (SELECT name, setting, context, source OPERATOR(pg_catalog.=) 'session' AS own FROM pg_catalog.pg_settings)
SELECT 'setting', name, setting FROM s
 WHERE own AND name OPERATOR(pg_catalog.<>) ALL (ARRAY['transaction_isolation', 'transaction_read_only', 'transaction_deferrable')sql";
    sql += question.timeout == ProbeTimeout::none ? ", 'statement_timeout'])" : "])";
    sql += "\nUNION ALL\nSELECT 'foreign setting', name, ";
    sql += question.has_setting_grants ? "pg_catalog.has_parameter_privilege(session_user, name, 'SET')" : "false";
    sql += R"sql(::pg_catalog.text FROM s
 WHERE own AND (context OPERATOR(pg_catalog.<>) 'user'
                OR name OPERATOR(pg_catalog.=) 'temp_tablespaces' AND current_user OPERATOR(pg_catalog.<>) session_user)
   AND NOT (SELECT rolsuper FROM pg_catalog.pg_roles WHERE rolname OPERATOR(pg_catalog.=) session_user))sql";
    if (question.watched.empty()) {
        sql += R"sql(
UNION ALL
SELECT 'watched', '', pg_catalog.string_agg(name, ',') FROM s
 WHERE context OPERATOR(pg_catalog.=) ANY (ARRAY['user', 'superuser']) AND name OPERATOR(pg_catalog.~) '^[A-Za-z0-9_.]+$'
   AND name OPERATOR(pg_catalog.!~) '^transaction_(isolation|read_only|deferrable)$')sql";
    }
    sql += ";";
    if (question.custom_settings.empty()) {
        return;
    }
    std::string names;
    for (const auto &name : question.custom_settings) {
        names += (names.empty() ? "" : ", ") + setting_name_literal(name);
    }
    // Settings of a loaded library have a value without being set, so they are skipped: pg_settings covers them. An
    // empty value counts only if the default is not empty. To learn the default, the query resets the setting briefly.
    sql += "\nSELECT 'setting', n, v FROM pg_catalog.unnest(ARRAY[" + names +
           R"sql(]) n, pg_catalog.current_setting(n, true) v
 WHERE CASE WHEN v IS NULL THEN false
            WHEN pg_catalog.lower(n) OPERATOR(pg_catalog.=) ANY (ARRAY(
                   SELECT pg_catalog.lower(name) FROM pg_catalog.pg_settings
                    WHERE pg_catalog.strpos(name, '.') OPERATOR(pg_catalog.>) 0
                      AND (source OPERATOR(pg_catalog.<>) ALL (ARRAY['session', 'client']) OR setting OPERATOR(pg_catalog.=) '')))
            THEN false
            WHEN v OPERATOR(pg_catalog.<>) '' THEN true
            WHEN pg_catalog.set_config(n, NULL, true) OPERATOR(pg_catalog.<>) ''
            THEN pg_catalog.set_config(n, '', true) IS NOT NULL
            ELSE false)sql";
    for (const auto &name : question.maybe_emptied) {
        sql += " OR n OPERATOR(pg_catalog.=) " + setting_name_literal(name);
    }
    sql += " END;";
}

std::string digest_query(const ProbeRequest &question) {
    std::string sql =
        "\nSELECT 'digest', '', pg_catalog.concat(pg_catalog.hashtextextended(v, 0), pg_catalog.hashtextextended(v, 1))"
        "\n  FROM (SELECT pg_catalog.string_agg(pg_catalog.concat(pg_catalog.current_setting(n, true)), E'\\n')"
        " FROM pg_catalog.unnest(ARRAY[";
    for (const auto &name : question.custom_settings) {
        sql += setting_name_literal(name) + ", ";
    }
    sql += "'role', 'session_authorization'] OPERATOR(pg_catalog.||) '{" + std::string(question.watched) +
           "}'::pg_catalog.text[]) n) d(v)";
    return sql;
}

struct StateQuery {
    PinReason reason;
    uint32_t effects;         // of a statement whose text shows that it may leave this state
    std::string_view kind;    // of the row
    std::string_view objects; // selects a name or number for each object
};
constexpr StateQuery kStateQueries[] = {
    {kPinnedByListen, kPinListen, "listen", "SELECT * FROM pg_catalog.pg_listening_channels()"},
    {kPinnedByTempObject, kPinTempObject, "temp", R"sql(SELECT objid FROM pg_catalog.pg_depend
 WHERE pg_catalog.pg_my_temp_schema() OPERATOR(pg_catalog.<>) 0::pg_catalog.oid
   AND refclassid OPERATOR(pg_catalog.=) 'pg_catalog.pg_namespace'::pg_catalog.regclass
   AND refobjid OPERATOR(pg_catalog.=) pg_catalog.pg_my_temp_schema()
   AND objid OPERATOR(pg_catalog.<>) COALESCE(pg_catalog.to_regclass('pg_temp.pgb_lastval')::pg_catalog.oid, 0::pg_catalog.oid))sql"},
    {kPinnedByHoldCursor, kPinHoldCursor, "cursor", "SELECT name FROM pg_catalog.pg_cursors WHERE is_holdable"},
    {kPinnedByPrepare, kPinPrepare, "prepared", "SELECT name FROM pg_catalog.pg_prepared_statements WHERE from_sql"},
    {kPinnedByAdvisoryLock, kPinAdvisoryLock, "advisory", R"sql(SELECT objid FROM pg_catalog.pg_locks
 WHERE locktype OPERATOR(pg_catalog.=) 'advisory' AND pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid())sql"},
};

void append_state(std::string &sql, uint16_t reasons, bool has_temp_schema, std::string_view separator) {
    for (const StateQuery &query : kStateQueries) {
        if ((reasons & query.reason) != 0 && (query.reason != kPinnedByTempObject || has_temp_schema)) {
            sql +=
                fmt::format("\nSELECT '{}', ''::pg_catalog.text, pg_catalog.concat(pg_catalog.sum(pg_catalog.hashtext("
                            "o::pg_catalog.text))) FROM ({}) s(o) HAVING pg_catalog.bool_or(true){}",
                            query.kind, query.objects, separator);
        }
    }
    if ((reasons & kPinnedByTempObject) != 0) {
        sql.append("\nSELECT 'temp schema', '', '' WHERE pg_catalog.pg_my_temp_schema() OPERATOR(pg_catalog.<>) "
                   "0::pg_catalog.oid")
            .append(separator);
    }
}

constexpr std::string_view kUnion = " UNION ALL";

std::string named_probe_query(const ProbeParts &parts, bool has_temp_schema) {
    std::string sql;
    append_state(sql, parts.reasons, has_temp_schema, kUnion);
    for (const std::string &name : parts.settings) {
        if (name == "role") { // as in append_role(), for a session without privileged settings
            sql += R"sql(
SELECT CASE WHEN pg_catalog.current_setting('role') OPERATOR(pg_catalog.<>) 'none'
             AND (rolsuper OR pg_catalog.current_setting('is_superuser') OPERATOR(pg_catalog.=) 'on')
            THEN 'role' ELSE 'setting' END, 'role', pg_catalog.current_setting('role')
  FROM pg_catalog.pg_roles WHERE rolname OPERATOR(pg_catalog.=) session_user)sql";
        } else {
            sql += fmt::format("\nSELECT 'setting', {0}, pg_catalog.current_setting({0})", setting_name_literal(name));
        }
        sql += kUnion;
    }
    return sql.substr(1, sql.size() - 1 - kUnion.size());
}

} // namespace

// Unless it is prepared, one combined query takes up to three times as long as the same parts as separate statements.
std::string probe_query(const ProbeRequest &question) {
    if (question.settings == ProbedSettings::named) {
        return named_probe_query(*question.parts, question.has_temp_schema);
    }
    std::string sql;
    if (question.timeout == ProbeTimeout::none) {
        sql = "SELECT 'setting', 'statement_timeout', pg_catalog.current_setting('statement_timeout');"
              "SET LOCAL statement_timeout TO 0;";
    }
    append_state(sql, kProbedReasons, question.has_temp_schema, question.is_one_statement() ? kUnion : ";");
    if (question.settings == ProbedSettings::all) {
        append_role(sql, question);
        append_settings(sql, question);
    }
    if (!question.watched.empty()) {
        sql.append(digest_query(question)).append(";");
    }
    return sql;
}

bool read_probe_row(std::string_view data_row, ProbeResult &result) {
    FieldReader fields(data_row);
    if (fields.u16() != 3) {
        return false;
    }
    std::string_view column[3];
    for (auto &value : column) {
        const uint32_t length = fields.u32();
        if (!fields.ok() || length == UINT32_MAX) {
            return false;
        }
        value = fields.bytes(length);
    }
    if (!fields.ok()) {
        return false;
    }
    const std::string_view kind = column[0];
    if (const auto *query = std::ranges::find(kStateQueries, kind, &StateQuery::kind);
        query != std::end(kStateQueries)) {
        result.reasons |= query->reason;
        result.state.push_back({query->reason, std::string(column[2])});
    } else if (kind == "temp schema") {
        result.temp_schema = true;
    } else if (kind == "authorization" || kind == "role" || kind == "foreign setting") {
        // The settings cannot be replayed: the role that they need is not known, and some roles cannot see them all.
        result.reasons |= kPinnedBySetting;
        if (kind != "foreign setting") {
            result.identity.push_back({std::string(column[1]), setting_statement(column[1], column[2])});
        } else if (column[2] != "true") {
            result.privileged.push_back(lower_case(column[1]));
        }
    } else if (kind == "setting") {
        result.settings.push_back({lower_case(column[1]), setting_statement(column[1], column[2])});
    } else if (kind == "watched") {
        result.watched = column[2];
    } else if (kind == "digest") {
        result.digest = column[2];
    } else if (kind == "functions") {
        result.catalog = {.digest = std::string(column[1]), .login_trigger = column[2] == "login"};
    } else {
        return false;
    }
    return true;
}

namespace {

// Returns the pins that no probe can remove.
uint16_t permanent_pins(const BoundaryView &view) {
    uint16_t pins = view.loaded ? kPinnedByLoad : kNotPinned;
    if ((view.effects & kMovesSequences) != 0 && view.sequences_pin) {
        pins |= kPinnedBySequence;
    }
    if ((view.effects & kPinSession) != 0) {
        pins |= kPinnedByUnknown;
    }
    return pins;
}

bool wants_probe(uint16_t pins, uint32_t effects) {
    if ((pins & ~(kProbedReasons | kPinnedBySequence)) != 0) {
        return false; // the session is pinned permanently, or until the catalog is known
    }
    if ((pins & kProbedReasons) != 0) {
        return (effects & (kMayUnpin | kResets | kDeallocatesAll)) != 0;
    }
    if (pins != kNotPinned) {
        // The rest is probed when the session gives its connection up to other sessions. That includes LISTEN: with
        // both pins, the session could never move to the listeners' shared connection.
        constexpr uint32_t kAddsPin =
            kPinTempObject | kPinHoldCursor | kPinAdvisoryLock | kPinPrepare | kPinSetting | kSetsRole;
        return (effects & kAddsPin) != 0;
    }
    return (effects & kProbedEffects) != 0;
}

// Whether the statements' texts show all state that may have changed since the last probe of all settings.
bool texts_show_state(const BoundaryView &view) {
    constexpr uint32_t kUnseen = kOpaque | kPinSetting | kPinTempObject; // a temporary object may have any code
    // Most transactions of a pinned session are not probed.
    const bool has_unprobed =
        view.pins != kNotPinned && (view.earlier_effects & (kUnseen | kSetsSetting | kResets)) != 0;
    return view.knows_settings && !view.hidden_reset && (view.effects & kUnseen) == 0 && !has_unprobed &&
           (view.pins & (kPinnedBySetting | kPinnedByTempObject)) == 0;
}

uint16_t reasons_in_texts(const BoundaryView &view) {
    const uint32_t effects = view.effects | (view.pins != kNotPinned ? view.earlier_effects : kNoEffect);
    uint16_t reasons = view.pins & kProbedReasons;
    for (const StateQuery &query : kStateQueries) {
        reasons |= (effects & query.effects) != 0 ? query.reason : kNotPinned;
    }
    return reasons & (~view.unpinned | kPinnedByAdvisoryLock); // see ServerConnection::keeps_locks()
}

bool resets_role(const BoundaryView &view) {
    constexpr uint32_t kDiscardAll = kResets | kDeallocatesAll;
    return (view.effects & kDiscardAll) == kDiscardAll ||
           (view.setting != nullptr && std::ranges::any_of(view.setting->resets, [](const std::string &name) {
                return name == "role" || name == "session_authorization";
            }));
}

} // namespace

Boundary decide_boundary(const BoundaryView &view) {
    using Next = Boundary::Next;
    const PendingSetting *setting = view.setting;
    const bool resets = setting != nullptr && !setting->resets.empty();
    Boundary boundary{.pins = static_cast<uint16_t>(view.pins | permanent_pins(view))};
    if (setting != nullptr && setting->alone && boundary.pins == kNotPinned &&
        (view.effects & ~(kSetsSetting | kResets | kMayUnpin | kSetsRole)) == 0) {
        boundary.next = view.failed ? Next::unchanged : resets ? Next::take_reset : Next::take_setting;
        return boundary;
    }
    // If a RESET has removed the role, the client expects its startup role, and has not chosen to have none.
    boundary.may_have_chosen_role = view.restores || !resets_role(view);
    if ((boundary.pins & view.unpinned) != 0) { // the lease ends although no probe has run during the pin
        boundary.next = Next::probe;
    } else if (wants_probe(boundary.pins, view.effects) && texts_show_state(view)) {
        boundary.next = Next::take_named;
        boundary.probed = reasons_in_texts(view);
    } else if (view.hidden_reset || wants_probe(boundary.pins, view.effects)) {
        // The digest shows no SET that has left a value as it was, and no probe follows a pinned session's SET.
        const bool has_seen_sets =
            boundary.pins == kNotPinned ||
            (boundary.pins == kPinnedByTempObject && (view.earlier_effects & (kSetsSetting | kResets)) == 0);
        const bool may_be_unchanged =
            setting == nullptr && has_seen_sets && !(boundary.may_have_chosen_role && view.began_with_role);
        boundary.next = may_be_unchanged ? Next::compare : Next::probe;
    } else if (resets && !view.restores) {
        // With several statements, the order of SET and RESET is not known, so only a probe finds the values.
        boundary.next = !setting->alone ? Next::probe : view.failed ? Next::nothing : Next::restore;
    }
    return boundary;
}

} // namespace pgbalancer
