#include "failover/wal_end.h"

#include <cstdio>
#include <cstring>
#include <vector>

namespace pgbalancer {

namespace {

// From PostgreSQL's access/xlog_internal.h, access/xlogrecord.h and catalog/pg_control.h; unchanged since 9.5.
constexpr uint64_t kPageHeader = 24;
constexpr uint64_t kFirstPageHeader = 40; // header size of a segment's first page
constexpr size_t kAlignment = 8;
constexpr size_t kTypeAt = 16; // offset of xl_info; its upper four bits belong to the resource manager
constexpr size_t kManagerAt = 17;
constexpr size_t kDataKindAt = 24;
constexpr size_t kRedoAt = 26; // offset of a checkpoint's first field, the redo position
constexpr size_t kLeastBytes = kRedoAt + sizeof(uint64_t);
constexpr unsigned char kTypeMask = 0xF0;
constexpr unsigned char kShutdownCheckpoint = 0;
constexpr unsigned char kLogManager = 0;
constexpr unsigned char kShortData = 255;

template <class T> T value_at(const unsigned char *place) {
    T value{};
    memcpy(&value, place, sizeof value);
    return value;
}

// Only a shutdown checkpoint begins at its own redo position, because no other WAL is written during it.
bool is_shutdown(std::span<const unsigned char> record, uint64_t begin) {
    const auto length = value_at<uint32_t>(record.data());
    return length <= record.size() && record.size() - length < kAlignment &&
           (record[kTypeAt] & kTypeMask) == kShutdownCheckpoint && record[kManagerAt] == kLogManager &&
           record[kDataKindAt] == kShortData && value_at<uint64_t>(record.data() + kRedoAt) == begin;
}

} // namespace

std::string wal_file_before(uint64_t end, const WalLayout &layout) {
    const uint64_t segment = (end - 1) / layout.segment_bytes;
    const uint64_t per_number = (uint64_t{1} << 32) / layout.segment_bytes;
    char name[25];
    snprintf(name, sizeof name, "%08X%08X%08X", layout.timeline, static_cast<unsigned>(segment / per_number),
             static_cast<unsigned>(segment % per_number));
    return name;
}

bool ends_with_shutdown(std::span<const unsigned char> bytes, uint64_t end, const WalLayout &layout) {
    // Remove the page headers, which may interrupt a record.
    std::vector<unsigned char> text;
    std::vector<uint64_t> positions;
    for (uint64_t at = end - bytes.size(); const unsigned char byte : bytes) {
        const uint64_t header = at % layout.segment_bytes < layout.page_bytes ? kFirstPageHeader : kPageHeader;
        if (at % layout.page_bytes >= header) {
            text.push_back(byte);
            positions.push_back(at);
        }
        at++;
    }
    // Try every aligned start, because the record's length depends on the PostgreSQL version.
    for (size_t begin = text.size() % kAlignment; begin + kLeastBytes <= text.size(); begin += kAlignment) {
        if (is_shutdown(std::span(text).subspan(begin), positions[begin])) {
            return true;
        }
    }
    return false;
}

} // namespace pgbalancer
