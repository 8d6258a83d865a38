// database.h: what a worker knows of one database, whoever uses it.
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
    uint64_t facts_generation = 0; // version.facts when the facts were asked for
    int64_t cost_ms = 0;           // server time of the last catalog query; 0 = there was none
    int64_t unjudged = 0;          // statements that have run without facts since then
    int64_t facts_ms = 0;          // when they were read
    int64_t asked_ms = 0;          // when they were asked for
    int64_t retry_ms = 0;          // not again before
    bool facts_wanted = true;
    bool facts_loading = false;
    bool used = false;                        // since the facts were asked for
    std::vector<std::string> custom_settings; // names with a dot that were set in it, or that a function sets

    // Whether the next catalog query has to wait for the budget that all workers share. The first one does not, nor one
    // that saves the server more than it costs: without facts, a probe follows most transactions.
    bool facts_wait_for_budget() const;
    void finish_facts(int64_t now_ms);         // the last row has been added
    void abandon_facts();                      // the rest of them will not come
    void facts_misled(int64_t now_ms);         // something speaks for a change of the catalog that nobody has told of
    bool add_custom_setting(std::string name); // false: there are too many, no probe will ask for it
    // Adds the names that a function check has found. They may exceed the limit for the names in clients' statements.
    void add_settings_of_functions(const std::vector<std::string> &names);
    bool too_many_settings = false; // functions set more than a probe can ask for
    FunctionWatch functions;
    SequenceAskers sequence_askers;
    SequenceSources sequence_sources;
    // Whether some session that started with these settings, and so is of the same application, has asked for currval()
    // or lastval(), or something in the catalog does.
    bool asks_sequences(const ParameterSetRef &startup) const;
};

} // namespace pgbalancer
