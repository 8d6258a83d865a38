// statement_counts.h: counts a node's statements by their verb. Changes nothing but the given counters.
#pragma once

#include "shm/layout.h"
#include "sql/classification.h"

namespace pgbalancer {

inline CounterShm &counter_of(NodeCountersShm &counters, StatementVerb verb) {
    switch (verb) {
    case StatementVerb::select: return counters.selects;
    case StatementVerb::insert: return counters.inserts;
    case StatementVerb::update: return counters.updates;
    case StatementVerb::delete_: return counters.deletes;
    case StatementVerb::ddl: return counters.ddl;
    case StatementVerb::other: break;
    }
    return counters.others;
}

// Counts all statements of one text.
inline void count_statements(NodeCountersShm &counters, const Classification &what) {
    if (what.kind != StatementKind::multiple && what.kind != StatementKind::empty) {
        bump(counter_of(counters, what.verb));
        return;
    }
    for (size_t verb = 0; verb < what.verbs.size(); verb++) {
        if (what.verbs[verb] > 0) {
            bump(counter_of(counters, static_cast<StatementVerb>(verb)), what.verbs[verb]);
        }
    }
}

} // namespace pgbalancer
