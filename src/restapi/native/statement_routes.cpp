// statement_routes.cpp: the top statements, and the advice that follows from them. The workers supply their figures
// through a survey.
#include "common/text.h"
#include "pgclient/instances.h"
#include "restapi/core/api_server.h"
#include "restapi/http/http_message.h"
#include "restapi/native/advice_policy.h"
#include "restapi/native/native_api.h"

#include <algorithm>
#include <functional>
#include <map>
#include <tuple>

namespace pgbalancer {

namespace {

// Adds up the statements that look the same, because they differ only in the types of their constants.
std::vector<StatementReport> distinct_statements(const SurveyResult &result) {
    std::vector<StatementReport> all;
    std::map<std::tuple<std::string_view, std::string_view, std::string_view, std::string_view, uint64_t>, size_t>
        places;
    for (const auto &[key, one] : result.statements) {
        if (key == StatementReport::kDatabases) {
            continue;
        }
        const uint64_t cut_part = one.text.ends_with("...") || one.text.contains(" [...]") ? key : 0;
        const auto [place, is_new] =
            places.try_emplace({one.database, one.user, one.application, one.text, cut_part}, all.size());
        if (is_new) {
            all.push_back(one);
        } else {
            all[place->second].add(one);
        }
    }
    return all;
}

// Adds what both routes say about their figures.
HttpResponse survey_response(Json body, const SurveyResult &result) {
    Json silent = Json::array();
    for (const int worker : result.silent_workers) {
        silent.add(worker);
    }
    return json_response(body.set("seconds", result.counted_ms / 1000).set("silent_workers", silent));
}

Reply ask_for_statements(ApiServer &api, ApiCall &call, SupervisorRequests::OnSurvey answer) {
    if (!api.config().enable_rest_api) {
        return error_response(409, "turned_off", "statements are not counted, because enable_rest_api is off");
    }
    if (api.config().top_statements == 0) {
        return error_response(409, "turned_off", "statements are not counted, because top_statements is 0");
    }
    return api.requests().ask_workers(call, {.kind = SurveyQuestion::Kind::list_statements}, std::move(answer));
}

// ---- GET statements ----

template <Occurrence Kind> double occurrences(const StatementReport &statement) {
    return static_cast<double>(statement.count(Kind));
}

struct StatementOrder {
    std::string_view field;
    double (*value)(const StatementReport &statement);
};
constexpr StatementOrder kStatementOrders[] = {
    {"total", [](const StatementReport &one) { return one.times.total_ms() + static_cast<double>(one.running_ms); }},
    {"calls", [](const StatementReport &one) { return static_cast<double>(one.calls()); }},
    {"executed", [](const StatementReport &one) { return one.times.executed_ms(); }},
    {"waited", [](const StatementReport &one) { return static_cast<double>(one.times.waited_ms); }},
    {"p95", [](const StatementReport &one) { return one.times.p95_ms().value_or(0); }},
    {"errors", occurrences<Occurrence::error>},
    {"primary", occurrences<Occurrence::on_primary>},
    {"probes", occurrences<Occurrence::probe>},
    {"pins", occurrences<Occurrence::pin>},
};

struct StatementQuery {
    std::optional<std::string> user, database, application;
    const StatementOrder *order = kStatementOrders;
    size_t limit = 20;

    Status set(std::string_view name, std::string_view value);
    bool matches(const StatementReport &one) const {
        return one.key != StatementReport::kOthers && (!user || *user == one.user) &&
               (!database || *database == one.database) && (!application || *application == one.application);
    }
};

Status StatementQuery::set(std::string_view name, std::string_view value) {
    constexpr size_t kMaxLimit = 10000;
    if (name == "user" || name == "database" || name == "application") {
        (name == "user" ? user : name == "database" ? database : application) = value;
    } else if (name == "sort") { // always descending, which the sessions list writes with a minus sign
        order =
            std::ranges::find(kStatementOrders, value.substr(value.starts_with('-') ? 1 : 0), &StatementOrder::field);
        if (order == std::end(kStatementOrders)) {
            return Error{"sort must be total, calls, executed, waited, p95, errors, primary, probes or pins"};
        }
    } else if (name == "limit") {
        limit = number_or_zero<size_t>(value);
        if (limit == 0 || limit > kMaxLimit) {
            return make_error("limit must be a whole number from 1 to {}", kMaxLimit);
        }
    } else {
        return make_error("unknown parameter \"{}\"", name.substr(0, 32));
    }
    return Ok{};
}

// Returns the tallies of one kind, the most frequent first.
Json tallies_json(const StatementReport &statement, Occurrence kind) {
    std::vector<StatementTally> tallies = statement.tallies;
    std::ranges::stable_sort(tallies, std::greater(), &StatementTally::count);
    Json list = Json::array();
    for (const StatementTally &tally : tallies) {
        if (tally.kind == kind) {
            list.add(
                Json::object({{"name", tally.name}, {"detail", text_or_null(tally.detail)}, {"count", tally.count}}));
        }
    }
    return list;
}

Json statement_json(const StatementReport &one) {
    const std::optional<double> p95_ms = one.times.p95_ms();
    const auto calls = static_cast<double>(one.calls());
    return Json::object(
        {{"database", one.database},
         {"user", one.user},
         {"application", one.application},
         {"statement", text_or_null(one.text)},
         {"is_read", one.is_query},
         {"calls", one.calls()},
         {"executed_ms", rounded(one.times.executed_ms(), 3)},
         {"waited_ms", one.times.waited_ms},
         {"p95_ms", p95_ms ? Json(rounded(*p95_ms, 3)) : Json()},
         {"running", one.running},
         {"longest_running_ms", one.longest_running_ms},
         {"standby_calls", one.count(Occurrence::on_standby)},
         {"standby_percent",
          calls > 0 ? Json(rounded(100 * occurrences<Occurrence::on_standby>(one) / calls, 1)) : Json()},
         {"primary_reasons", tallies_json(one, Occurrence::on_primary)},
         {"errors", tallies_json(one, Occurrence::error)},
         {"probes", tallies_json(one, Occurrence::probe)},
         {"pins", tallies_json(one, Occurrence::pin)}});
}

Reply get_statements(ApiServer &api, ApiCall &call) {
    StatementQuery query;
    for (const auto &[name, value] : call.request.parameters()) {
        if (const Status status = query.set(name, value); !status) {
            return error_response(400, "invalid_parameter", status.error().message);
        }
    }
    return ask_for_statements(api, call, [query](ApiCall &, const SurveyResult &result) {
        const std::vector<StatementReport> all = distinct_statements(result);
        std::multimap<double, const StatementReport *, std::greater<>> found;
        for (const StatementReport &one : all) {
            if (query.matches(one)) {
                found.emplace(query.order->value(one), &one);
            }
        }
        Json list = Json::array();
        for (auto next = found.begin(); next != found.end() && list.size() < query.limit; ++next) {
            list.add(statement_json(*next->second));
        }
        const auto others = result.statements.find(StatementReport::kOthers);
        return survey_response(
            Json::object({{"statements", list},
                          {"total", found.size()},
                          {"others", others != result.statements.end() ? statement_json(others->second) : Json()}}),
            result);
    });
}

Reply reset_statements(ApiServer &api, ApiCall &call) {
    return api.requests().ask_workers(
        call, {.kind = SurveyQuestion::Kind::reset_statements}, [](ApiCall &, const SurveyResult &result) {
            return result.silent_workers.empty()
                       ? success_response("the statements are counted from now")
                       : error_response(504, "timeout",
                                        fmt::format("worker {} does not respond", result.silent_workers[0]));
        });
}

// ---- GET advice ----

void add_node_facts(const SharedState &shared, AdviceFacts &facts) {
    double of_primary = 0;
    double of_standbys = 0;
    for (const NodeReport &node : read_node_reports(shared)) {
        if (node.is_primary) {
            of_primary = node.snapshot.weight;
            facts.max_connections = node.details.max_connections;
        } else if (node.is_up()) {
            of_standbys += node.snapshot.weight;
            if (node.position.cancels_reads) {
                facts.without_feedback.emplace_back(node.snapshot.hostname.view(), node.snapshot.port);
            }
        }
    }
    facts.standby_weight = of_standbys > 0 ? of_standbys / (of_primary + of_standbys) : 0;
}

Reply get_advice(ApiServer &api, ApiCall &call) {
    return ask_for_statements(api, call, [&api](ApiCall &, const SurveyResult &result) {
        constexpr size_t kMaxAdvice = 20;
        const std::vector<StatementReport> all = distinct_statements(result);
        AdviceFacts facts{.config = api.config(), .statements = all, .reads_sequence_values = result.count > 0};
        add_node_facts(api.shared(), facts);
        facts.stale_reads = stale_reads_reason(api.config(), api.shared().instances().others());
        facts.other_pools = pool_capacities(api.config(), api.shared().instances().others());
        if (FixedText<256> clause; api.shared().instances().asynchronous_default.read(clause)) {
            facts.asynchronous_default = clause.view();
        }
        if (const auto found = result.statements.find(StatementReport::kDatabases); found != result.statements.end()) {
            for (const StatementTally &tally : found->second.tallies) {
                facts.unrepeatable_code.emplace(tally.name, tally.detail);
            }
        }
        std::vector<Advice> advice = decide_advice(facts);
        advice.resize(std::min(advice.size(), kMaxAdvice));
        Json list = Json::array();
        for (const Advice &one : advice) {
            list.add(Json::object({{"topic", one.topic},
                                   {"database", text_or_null(one.database)},
                                   {"gain", one.gain},
                                   {"finding", one.finding},
                                   {"statement", text_or_null(one.statement)},
                                   {"change", one.change},
                                   {"sql", text_or_null(one.sql)},
                                   {"command", text_or_null(one.command)},
                                   {"effect", text_or_null(one.effect)},
                                   {"risk", text_or_null(one.risk)}}));
        }
        uint64_t calls = 0;
        for (const StatementReport &one : all) {
            calls += one.calls();
        }
        return survey_response(Json::object({{"advice", list}, {"calls", calls}}), result);
    });
}

} // namespace

RouteTable statement_routes() {
    using enum HttpMethod;
    // clang-format off
    return {
        {get, "/api/v1/statements", Access::operate, get_statements, "Lists the statements that took most time in the last minutes", "Statements", {}, "400 409 503", "user database application sort limit"},
        {post, "/api/v1/statements/reset", Access::operate, reset_statements, "Forgets the statements counted so far", "Done", {}, "503 504"},
        {get, "/api/v1/advice", Access::operate, get_advice, "Lists the changes that would help the statements of the last minutes most", "Advice", {}, "409 503"},
    };
    // clang-format on
}

} // namespace pgbalancer
