// wal_position.h: positions in the write-ahead log, as numbers that may be compared. Pure.
#pragma once

#include <cstdint>

namespace pgbalancer {

struct WalGeometry {
    uint64_t page_bytes = 8192;                // wal_block_size
    uint64_t segment_bytes = 16 * 1024 * 1024; // wal_segment_size
    bool operator==(const WalGeometry &) const = default;
};

// Returns the end of the WAL records before `lsn`. The insert position skips the header of a page that is still empty
// (access/xlog_internal.h: XLogPageHeaderData, or XLogLongPageHeaderData at the start of a segment). After a WAL switch
// it stays there until the next write, while a standby's replay position ends before that header.
uint64_t without_page_header(uint64_t lsn, const WalGeometry &wal);

} // namespace pgbalancer
