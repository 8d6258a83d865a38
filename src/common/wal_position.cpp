#include "common/wal_position.h"

namespace pgbalancer {

namespace {

// Header sizes on 64-bit servers. Elsewhere they are a few bytes smaller, which is harmless: no record ends in a
// header.
constexpr uint64_t kShortHeaderBytes = 24;
constexpr uint64_t kLongHeaderBytes = 40;

} // namespace

uint64_t without_page_header(uint64_t lsn, const WalGeometry &wal) {
    const uint64_t in_page = lsn % wal.page_bytes;
    const uint64_t header = lsn % wal.segment_bytes < wal.page_bytes ? kLongHeaderBytes : kShortHeaderBytes;
    return in_page <= header ? lsn - in_page : lsn;
}

} // namespace pgbalancer
