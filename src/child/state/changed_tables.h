// changed_tables.h: the tables that the transaction on a server connection may have changed, and the temporary tables
// of the session that has the connection. See shm/table_marks.h. No I/O.
#pragma once

#include "shm/table_marks.h"
#include "sql/catalog_facts.h"

#include <cstdint>
#include <functional>
#include <set>
#include <string>

namespace pgbalancer {

inline void mark_whole_database(TableMarksShm &marks, const CatalogFacts &facts, int64_t time_us) {
    marks.raise(facts.unknown_change_key(), time_us);
    marks.raise(facts.any_change_key(), time_us);
}

// Belongs to the server connection, so that an idle session needs no memory for it.
struct ChangedTables {
    TableSet tables;
    bool all_databases = false;
    uint64_t facts_version = 0; // Database::facts_generation when the first change was sent

    void raise_marks(TableMarksShm &marks, const CatalogFacts &facts, int64_t time_us) const {
        marks.raise(facts.any_change_key(), time_us);
        for (const TableKey key : tables.keys()) {
            marks.raise(key, time_us);
        }
        if (tables.unknown()) {
            marks.raise(facts.unknown_change_key(), time_us);
        }
        if (all_databases) {
            marks.raise(kAllDatabases, time_us);
        }
    }
    void clear() {
        tables.clear();
        all_databases = false;
    }
};

// Distinguishes a session's temporary tables from permanent ones by their names. Temporary tables pin the session, so
// this object lasts as long as the lease.
class TemporaryTables {
  public:
    void add(const std::string &name) {
        if (created_.size() < kMostNames) {
            created_.insert(name);
        }
    }
    // Whether `name` is a temporary table. Never true for the name of a permanent relation, which may be meant. A name
    // that no statement created (a function may have) counts only while `facts` lists all permanent relations.
    bool has(const std::string &name, const CatalogFacts &facts, bool session_has_temporary_objects) const {
        if (name.starts_with("pg_temp.")) {
            return true;
        }
        return !facts.has_relation(name) &&
               (created_.contains(name) ||
                (session_has_temporary_objects && facts.loaded() && name.find('.') == std::string::npos));
    }

  private:
    static constexpr size_t kMostNames = 1000;

    std::set<std::string, std::less<>> created_;
};

} // namespace pgbalancer
