// database.h: what a worker knows about one database. The pools of all users share it.
#pragma once

#include "child/state/function_watch.h"
#include "child/state/parameter_set.h"
#include "child/state/sequence_askers.h"
#include "child/state/sequence_sources.h"
#include "sql/catalog_facts.h"

#include <cstdint>
#include <string>
#include <vector>

namespace pgbalancer {

struct Database {
    Database(uint32_t number, std::string_view name, CatalogVersionShm &shared_version)
        : facts(number, name), version(shared_version) {}
    CatalogFacts facts;
    CatalogVersionShm &version;
    uint64_t facts_generation = 0; // version.facts when the last catalog query was sent
    int64_t cost_ms = 0;           // server time of the last catalog query; 0 = there was none
    int64_t unjudged = 0;          // statements that have run without facts since that query
    int64_t facts_ms = 0;          // when the facts were last read
    int64_t asked_ms = 0;          // when the last catalog query was sent
    int64_t retry_ms = 0;          // no catalog query is sent before this time
    bool facts_wanted = true;
    bool facts_loading = false;
    bool used = false;                        // a connection was requested since the last catalog query was sent
    std::vector<std::string> custom_settings; // names (with a dot) that statements or functions set in this database

    // Whether the next catalog query has to wait for the budget that all workers share. The first one does not, nor one
    // that saves the server more than it costs: without facts, a probe follows most transactions.
    bool facts_wait_for_budget() const;
    void finish_facts(int64_t now_ms);         // call after the last row of the catalog query
    void abandon_facts();                      // call if the remaining rows will not come
    void facts_misled(int64_t now_ms);         // the facts seem outdated by an unreported change: read them again
    bool add_custom_setting(std::string name); // returns false if there are too many names; no probe asks for this one
    // Adds the names that a function check has found. They may exceed the limit for the names in clients' statements.
    void add_settings_of_functions(const std::vector<std::string> &names);
    bool too_many_settings = false; // functions set more than a probe can ask for
    FunctionWatch functions;
    SequenceAskers sequence_askers;
    SequenceSources sequence_sources;
    // Whether a session with these startup settings may call currval() or lastval(): another session with the same
    // settings (the same application) has done so, or an object in the catalog calls them.
    bool asks_sequences(const ParameterSetRef &startup) const;
};

} // namespace pgbalancer
