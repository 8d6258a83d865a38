#include "child/state/database.h"

#include "child/protocol/wire.h"
#include "child/state/statement_text.h"
#include "common/text.h"
#include "sql/catalog_facts.h"

#include <algorithm>
#include <cctype>
#include <utility>

namespace pgbalancer {

namespace {

bool is_name_character(char c) { return !is_ascii(c) || std::isalnum(c) != 0 || c == '_'; }

// All names with other than ASCII characters get one key, because their bytes depend on the client's encoding.
std::string code_name_key(std::string_view name) {
    name.remove_prefix(name.rfind('.') + 1);
    return std::ranges::all_of(name, is_ascii) ? lower_case(name) : "\x80";
}

} // namespace

void CodeNames::add(std::string_view name, bool written) {
    if (any_use_.size() + written_.size() >= kMaxNames) {
        overflow_ = true;
        return;
    }
    (written ? written_ : any_use_).insert(code_name_key(name));
}

void CodeNames::add_statement(const Classification &what, std::string_view text) {
    for (const std::string &name : what.functions) {
        add(name, false);
    }
    for (const std::string &name : what.relations) {
        add(name, what.writes_relations);
    }
    if (what.kind != StatementKind::do_block && what.kind != StatementKind::unknown &&
        (what.kind != StatementKind::multiple || (what.effects & kResetsInside) == 0)) {
        return; // a DO block among several statements shows as kResetsInside
    }
    while (!text.empty()) {
        const auto length = static_cast<size_t>(std::ranges::find_if_not(text, is_name_character) - text.begin());
        if (length > 0 && (!is_ascii(text[0]) || std::isdigit(text[0]) == 0)) {
            add(text.substr(0, length), true);
        }
        text.remove_prefix(std::max<size_t>(length, 1));
    }
}

bool CodeNames::is_run_by(const CodeNames &used) const {
    if (empty() || used.empty()) {
        return false;
    }
    const auto always_runs = [this](const std::string &name) { return any_use_.contains(name); };
    const auto runs_if_written = [&](const std::string &name) { return always_runs(name) || written_.contains(name); };
    return overflow_ || used.overflow_ || std::ranges::any_of(used.any_use_, always_runs) ||
           std::ranges::any_of(used.written_, runs_if_written);
}

std::string FunctionCheckQuery::sql() const {
    std::string sql(asks == Asks::nothing ? std::string_view() : function_digest_query());
    if (asks == Asks::details) {
        sql += function_details_query();
    }
    return sql;
}

bool read_function_row(std::string_view kind, std::string_view name, std::string_view value,
                       FunctionCheckResult &answer) {
    if (kind == "functions") {
        answer.digest = name;
    } else if (kind == "login trigger") {
        answer.login_trigger = true;
        answer.login_trigger_keeps_state |= value == "keeps";
    } else if (kind == "sets") {
        answer.custom_settings.emplace_back(name);
    } else if (kind == "keeps") {
        answer.keep_state.add(name, value == "w");
    } else if (kind == "loads") {
        answer.load_library.add(name, value == "w");
    } else {
        return false;
    }
    return true;
}

FunctionWatch::Node &FunctionWatch::node_at(int node) {
    const auto index = static_cast<size_t>(std::max(node, 0)); // a plain server's database has only kPlainNode
    nodes_.resize(std::max(nodes_.size(), index + 1));
    return nodes_[index];
}

int64_t FunctionWatch::due_ms(int node) const {
    const auto index = static_cast<size_t>(std::max(node, 0));
    return index < nodes_.size() ? nodes_[index].due_ms : 0;
}

FunctionCheckQuery FunctionWatch::ask(bool primary, int64_t now_ms, uint64_t generation) {
    using Asks = FunctionCheckQuery::Asks;
    return {.asks = primary && lacks_details_ ? Asks::details : Asks::digest,
            .sent_ms = now_ms,
            .generation = generation,
            .number = ++asked_,
            .known_digest = details_.digest};
}

FunctionCheckQuery FunctionWatch::check_before_lease(int node, bool primary, int64_t now_ms, uint64_t generation) {
    Node &there = node_at(node);
    if (now_ms < there.due_ms && (!primary || !lacks_details_ || there.failed)) {
        return {};
    }
    if (there.checked) { // other connections can be lent while this one runs the check
        there.due_ms = std::max(there.due_ms, there.checked_ms + kOverdueMs);
    }
    return ask(primary, now_ms, generation);
}

FunctionCheckQuery FunctionWatch::check_after_ddl(int node, int64_t now_ms, uint64_t generation) {
    const bool current = !lacks_details_ && generation == names_known_;
    return current || node_at(node).failed ? FunctionCheckQuery() : ask(true, now_ms, generation);
}

FunctionCheckQuery FunctionWatch::check_with_probe(int node, int64_t now_ms, uint64_t generation) {
    const bool current = !lacks_details_ && generation == generation_ && now_ms < node_at(node).checked_ms + kOverdueMs;
    return current ? FunctionCheckQuery() : ask(true, now_ms, generation);
}

FunctionWatch::Change FunctionWatch::take_answer(int node, bool primary, const FunctionCheckQuery &question,
                                                 FunctionCheckResult answer) {
    Change change;
    Node &there = node_at(node);
    if (!there.checked || question.sent_ms >= there.checked_ms + kIntervalMs) {
        change = {.any = there.checked && there.digest != answer.digest,
                  .bypassed = there.generation == question.generation,
                  .after_ms = there.checked_ms};
        there = {.checked = true,
                 .digest = answer.digest,
                 .generation = question.generation,
                 .checked_ms = question.sent_ms};
    }
    there.failed = false;
    there.due_ms = there.checked_ms + kIntervalMs;
    if (primary && question.number > answered_) {
        answered_ = question.number;
        generation_ = question.generation;
        names_known_ = std::max(names_known_, generation_);
        if (question.asks == FunctionCheckQuery::Asks::details) {
            details_ = std::move(answer);
            lacks_details_ = false;
        } else {
            lacks_details_ = lacks_details_ || answer.digest != details_.digest;
        }
    }
    return change;
}

void FunctionWatch::confirm(int node, int64_t sent_ms, uint64_t generation) {
    Node &there = node_at(node);
    if (there.checked && there.generation == generation && sent_ms > there.checked_ms) {
        there.checked_ms = sent_ms;
        there.due_ms = sent_ms + kIntervalMs;
    }
}

void FunctionWatch::take_failure(int node, const FunctionCheckQuery &question) {
    Node &there = node_at(node);
    there.failed = true;
    there.due_ms = question.sent_ms + kIntervalMs;
}

namespace {

// Even with constant DDL, the catalog queries of one worker and database take at most a tenth of a server core.
constexpr int64_t kFactsTimeShare = 10;
// suspect_facts() ignores facts younger than this. Otherwise a client that calls currval() without having a value would
// cause constant rereading.
constexpr int64_t kFactsTrustedMs = 1000;
// On a busy server a catalog query mostly waits. These bound the processor time that it is charged with.
constexpr int64_t kQueryMs = 20;
constexpr int64_t kRowsPerMs = 40;
// A probe takes the server about a millisecond.
constexpr int64_t kProbesPerQueryMs = 4;
constexpr size_t kMaxSettingsOfFunctions = 2000;

} // namespace

bool Database::facts_wait_for_budget() const { return run_without_facts < kProbesPerQueryMs * cost_ms; }

void Database::finish_facts(int64_t now_ms) {
    facts.finish();
    sequence_sources.forget();
    facts_loading = false;
    facts_ms = now_ms;
    cost_ms = std::clamp<int64_t>(now_ms - asked_ms, 1, kQueryMs + static_cast<int64_t>(facts.rows()) / kRowsPerMs);
    run_without_facts = 0;
    retry_ms = std::max(retry_ms, asked_ms + kFactsTimeShare * cost_ms);
    if (facts_generation != version.facts.load(std::memory_order_acquire)) {
        facts.forget(); // DDL has run meanwhile, and loaded facts would let a waiting session skip the function check
    }
}

void Database::abandon_facts() {
    facts.abandon();
    facts_loading = false;
}

void Database::suspect_facts(int64_t now_ms) {
    if (now_ms - facts_ms >= kFactsTrustedMs) {
        facts_generation = UINT64_MAX;
        facts_wanted = true;
    }
}

bool Database::add_custom_setting(std::string name) {
    if (std::ranges::find(custom_settings, name) != custom_settings.end()) {
        return true;
    }
    if (custom_settings.size() >= kMaxCustomSettings) {
        return false;
    }
    custom_settings.push_back(std::move(name));
    return true;
}

void Database::add_settings_of_functions(const std::vector<std::string> &names) {
    for (const std::string &name : names) {
        if (std::ranges::find(custom_settings, name) != custom_settings.end()) {
            continue;
        }
        if (custom_settings.size() >= kMaxSettingsOfFunctions) {
            too_many_settings = true;
            return;
        }
        custom_settings.push_back(name);
    }
}

bool Database::reads_sequence_values(const ParameterSetRef &startup) const {
    return facts.reads_sequence_values() || sequence_readers.all_read() || sequence_readers.is_known_reader(startup);
}

} // namespace pgbalancer
