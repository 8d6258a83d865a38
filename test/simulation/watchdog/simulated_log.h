// simulated_log.h: the log and the snapshot on a simulated member's disk. C-Raft's fixture times the writes and keeps
// the term and the vote, but cannot read a log that begins after a snapshot.
#pragma once

#include "watchdog/consensus/raft_guard.h"

#include <algorithm>
#include <deque>
#include <map>
#include <span>
#include <string>
#include <utility>

namespace pgbalancer::test {

inline raft_buffer raft_copy_of(const std::string &bytes) {
    const raft_buffer buffer{.base = raft_malloc(bytes.size() + 1), .len = bytes.size()};
    std::ranges::copy(bytes, static_cast<char *>(buffer.base));
    return buffer;
}

inline std::string text_in(const raft_buffer &buffer) { return {static_cast<const char *>(buffer.base), buffer.len}; }

class SimulatedLog {
  public:
    // Call before RaftIoGuard::install(). The object must not move.
    void install(raft_io &io) {
        all()[&io] = this;
        fixture_ = io;
        io.load = load;
        io.append = append;
        io.truncate = truncate;
        io.snapshot_put = put_snapshot;
    }

    void lose_after(raft_index index) {
        while (!entries_.empty() && first_ + entries_.size() - 1 > index) {
            entries_.pop_back();
        }
    }
    size_t size() const { return entries_.size(); }
    int received_snapshots() const { return received_snapshots_; }

  private:
    struct Entry {
        raft_term term;
        decltype(raft_entry::type) type;
        std::string bytes;
    };
    struct Snapshot {
        raft_index index;
        raft_term term;
        raft_index members_index;
        std::string members;
        std::string data;
    };

    static std::map<const raft_io *, SimulatedLog *> &all() {
        static std::map<const raft_io *, SimulatedLog *> logs;
        return logs;
    }

    void keep(std::span<const raft_entry> entries) {
        for (const raft_entry &entry : entries) {
            entries_.push_back({.term = entry.term, .type = entry.type, .bytes = text_in(entry.buf)});
        }
    }

    static int load(raft_io *io, raft_term *term, raft_id *vote, raft_snapshot **snapshot, raft_index *first,
                    raft_entry **entries, size_t *count) {
        SimulatedLog &log = *all().at(io);
        log.fixture_.load(io, term, vote, snapshot, first, entries, count);
        if (!std::exchange(log.was_loaded_, true)) {
            log.keep({*entries, *count}); // from raft_fixture_bootstrap()
            return 0;
        }
        raft_free((*entries)->batch);
        raft_free(*entries);
        if (*snapshot != nullptr) {
            raft_configuration_close(&(*snapshot)->configuration);
            raft_free((*snapshot)->bufs->base);
            Snapshot &kept = log.snapshot_;
            const raft_buffer members{.base = kept.members.data(), .len = kept.members.size()};
            raft_configuration_decode(&members, &(*snapshot)->configuration);
            *(*snapshot)->bufs = raft_copy_of(kept.data);
            (*snapshot)->index = kept.index;
            (*snapshot)->term = kept.term;
            (*snapshot)->configuration_index = kept.members_index;
        }
        *first = log.first_;
        *count = log.entries_.size();
        *entries = *count == 0 ? nullptr : static_cast<raft_entry *>(raft_calloc(*count, sizeof(raft_entry)));
        for (size_t i = 0; i < *count; i++) {
            const Entry &entry = log.entries_[i];
            const raft_buffer bytes = raft_copy_of(entry.bytes);
            (*entries)[i] = {.term = entry.term, .type = entry.type, .buf = bytes, .batch = bytes.base};
        }
        return 0;
    }

    static int append(raft_io *io, raft_io_append *request, const raft_entry *entries, unsigned count,
                      raft_io_append_cb done) {
        SimulatedLog &log = *all().at(io);
        log.keep({entries, count});
        return log.fixture_.append(io, request, entries, count, done);
    }

    static int truncate(raft_io *io, raft_index index) {
        all().at(io)->lose_after(index - 1);
        return 0;
    }

    static int put_snapshot(raft_io *io, unsigned trailing, raft_io_snapshot_put *request,
                            const raft_snapshot *snapshot, raft_io_snapshot_put_cb done) {
        SimulatedLog &log = *all().at(io);
        raft_buffer members{};
        raft_configuration_encode(&snapshot->configuration, &members);
        log.snapshot_ = {.index = snapshot->index,
                         .term = snapshot->term,
                         .members_index = snapshot->configuration_index,
                         .members = text_in(members),
                         .data = text_in(*snapshot->bufs)};
        raft_free(members.base);
        if (trailing == 0) { // the leader's snapshot replaces the whole log
            log.received_snapshots_++;
            log.entries_.clear();
            log.first_ = snapshot->index + 1;
        }
        for (; log.first_ + trailing <= snapshot->index; log.first_++) {
            log.entries_.pop_front();
        }
        return log.fixture_.snapshot_put(io, 1, request, snapshot, done);
    }

    raft_io fixture_{};
    bool was_loaded_ = false;
    raft_index first_ = 1;
    std::deque<Entry> entries_;
    Snapshot snapshot_{};
    int received_snapshots_ = 0;
};

} // namespace pgbalancer::test
