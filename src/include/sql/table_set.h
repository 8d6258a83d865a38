// table_set.h: the tables that something reads or changes, by their keys (shm/table_marks.h). Pure.
#pragma once

#include "shm/table_marks.h"

#include <algorithm>
#include <cstddef>
#include <vector>

namespace pgbalancer {

// Either a list of tables or "unknown", which stands for every table of the database. The functions that add return
// whether the set has grown. clear() keeps the memory, so a set that is reused does not allocate.
class TableSet {
  public:
    static constexpr size_t kMostTables = 64; // a larger set becomes unknown

    bool unknown() const { return unknown_; }
    const std::vector<TableKey> &keys() const { return keys_; }
    bool empty() const { return !unknown_ && keys_.empty(); }

    bool add_unknown() {
        const bool grows = !unknown_;
        unknown_ = true;
        keys_.clear();
        return grows;
    }
    bool add(TableKey key) {
        if (unknown_ || std::ranges::find(keys_, key) != keys_.end()) {
            return false;
        }
        if (keys_.size() == kMostTables) {
            return add_unknown();
        }
        keys_.push_back(key);
        return true;
    }
    bool add(const TableSet &other) {
        bool grows = other.unknown_ && add_unknown();
        for (const TableKey key : other.keys_) {
            grows = add(key) || grows;
        }
        return grows;
    }
    void clear() {
        unknown_ = false;
        keys_.clear();
    }

  private:
    std::vector<TableKey> keys_;
    bool unknown_ = false;
};

// The tables of one statement, including those behind views, functions, triggers and foreign keys.
struct StatementTables {
    TableSet read;
    TableSet changed;
    // The statement writes a relation that the catalog facts do not list. `changed` omits that relation, because only
    // the session knows whether it is a temporary table.
    bool writes_unlisted = false;
};

} // namespace pgbalancer
