#include "shm/table_marks.h"

#include "common/clock.h"

#include <span>
#include <utility>

namespace pgbalancer {

// The time is raised before the count falls, so a reader sees at least one of the two.
void TableMarksShm::change(TableKey table, int64_t time_us, int32_t commits) {
    const auto change_mark = [&](Mark &mark) {
        raise_time(mark.time_us, time_us);
        mark.under_way.fetch_add(commits);
    };
    change_mark(entries_[index_of(table)].own);
    if (table != in_any_schema(table)) {
        change_mark(entries_[table % kEntries].in_a_schema);
    }
}

void TableMarksShm::raise(TableKey table, int64_t time_us) { change(table, time_us, 0); }

void TableMarksShm::add(CommitShm &commit, TableKey table) {
    const std::span<const TableKey> added(commit.tables.data(), commit.size);
    if (commit.size == commit.tables.size() || std::ranges::contains(added, table)) {
        return;
    }
    table = commit.size + 1 < commit.tables.size() ? table : kAllDatabases;
    commit.tables[commit.size] = table;
    change(table, 0, 1);
    commit.size++;
}

void TableMarksShm::hold_database(CommitShm &commit) {
    if (!commit.holds_database) {
        change(commit.database, 0, 1);
        commit.holds_database = true;
    }
}

void TableMarksShm::end(CommitShm &commit, int64_t time_us) {
    if (std::exchange(commit.holds_database, false)) {
        change(commit.database, 0, -1);
    }
    while (commit.size > 0) {
        change(commit.tables[--commit.size], time_us, -1);
    }
}

void TableMarksShm::note_lost(CommitShm &commit) {
    for (size_t i = 0; i < kLostCommits && commit.size > 0; i++) {
        if (int64_t unused = 0; lost_us_[i].compare_exchange_strong(unused, kBeingWritten)) {
            add(commit, commit.database);
            lost_[i] = std::exchange(commit, {});
            lost_us_[i].store(monotonic_now_us());
        }
    }
    end(commit, monotonic_now_us());
}

std::vector<LostCommit> TableMarksShm::lost_commits() const {
    std::vector<LostCommit> commits;
    for (size_t i = 0; i < kLostCommits; i++) {
        if (const int64_t lost_us = lost_us_[i].load(); lost_us > 0) {
            commits.push_back({.index = i,
                               .server_pid = lost_[i].server_pid,
                               .lost_us = lost_us,
                               .catalog = lost_[i].catalog,
                               .is_inherited = lost_[i].is_inherited});
        }
    }
    return commits;
}

void TableMarksShm::end_lost(const LostCommit &commit) {
    if (lost_us_[commit.index].load() == commit.lost_us) {
        end(lost_[commit.index], monotonic_now_us());
        lost_us_[commit.index].store(0);
    }
}

} // namespace pgbalancer
