// wal_end.h: recognises a shutdown checkpoint at the end of a server's WAL. Pure.
//
// The last record that a primary writes in a clean shutdown is a checkpoint. A standby that has received this record
// has all WAL, and can be promoted without asking the old primary.
#pragma once

#include <cstdint>
#include <span>
#include <string>

namespace pgbalancer {

struct WalLayout {
    uint32_t timeline = 0;
    uint64_t segment_bytes = 0; // size of a WAL file
    uint64_t page_bytes = 0;
};

// The name, in pg_wal, of the file that holds the byte before the position `end`.
std::string wal_file_before(uint64_t end, const WalLayout &layout);

// Returns true if the record that ends at position `end` is a shutdown checkpoint. `bytes` is the WAL just before
// `end`. Also returns false if the server uses an unknown WAL format.
bool ends_with_shutdown(std::span<const unsigned char> bytes, uint64_t end, const WalLayout &layout);

} // namespace pgbalancer
