// pooler_settings.h: pgbalancer's own session settings, pgbalancer.*, which are never sent to a server. Pure.
//
// A client sets them in its startup packet, or with SET and RESET as it would PostgreSQL's.
#pragma once

#include "common/result.h"
#include "common/state_archive.h"
#include "shm/node_layout.h"

#include <algorithm>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

// ---- Tickets, the values of pgbalancer.ticket ----

// A ticket is a WAL position that a read must see, written as text that applications pass on. The form is
// SYSTEM-TIMELINE-POSITION, in hexadecimal: the identifier that initdb gave the cluster, the timeline on which the
// position was written, and the position. No character in it needs quoting in SQL, a URL or a cookie.
struct WalTicket {
    uint64_t system_identifier = 0;
    uint64_t lsn = 0; // 0 means no ticket: the read need not see any position
    uint32_t timeline = 0;

    explicit operator bool() const { return lsn != 0; }
    bool operator==(const WalTicket &) const = default;
    // True if a server that has replayed up to this ticket has also replayed up to `other`.
    bool covers(const WalTicket &other) const {
        return timeline != other.timeline ? timeline > other.timeline : lsn >= other.lsn;
    }
    void carry(StateArchive &archive);
};

// Returns the ticket as text, or an empty string if there is no ticket.
std::string ticket_text(const WalTicket &ticket);
// Parses a ticket and checks that it is from the cluster `system_identifier` (0 if unknown). Errors use SQLSTATE 22023.
Result<WalTicket> read_ticket(std::string_view text, uint64_t system_identifier);

// A position that no server ever reaches.
inline constexpr uint64_t kNoLsn = UINT64_MAX;

// Returns the position that a server on timeline `present` must have replayed to satisfy the ticket, or kNoLsn if that
// is unknown. WAL written beyond the end of an older timeline is lost, so it is not required. `history` is ignored if
// it describes another timeline than `present`.
uint64_t required_lsn(const WalTicket &ticket, uint32_t present, const TimelineHistory &history);

// ---- The settings ----

enum class Strictness : uint8_t { configured, strict };

// The values of a session's pgbalancer.* settings.
struct ClientOptions {
    bool report_route = false;           // pgbalancer.report_route: report where each statement runs
    bool report_ticket = false;          // pgbalancer.report_ticket: report the ticket of each commit
    bool cancel_abandoned = false;       // pgbalancer.cancel_abandoned: if the client leaves, cancel even a write
    bool spread_reads = false;           // pgbalancer.spread_reads: choose among the standbys for each read
    Strictness strictness{};             // pgbalancer.read_your_writes
    uint32_t max_row_bytes = UINT32_MAX; // pgbalancer.max_row_size: a larger row ends the session
    uint32_t max_wait_ms = UINT32_MAX;   // pgbalancer.max_wait: this session's limit on waiting for a connection
    WalTicket ticket;                    // pgbalancer.ticket: reads must see at least this WAL position

    bool operator==(const ClientOptions &) const = default;
    void carry(StateArchive &archive);
};

// Accepts, like PostgreSQL's parse_bool, unambiguous prefixes of true, false, yes, no, on, off, and 1, 0; else nullopt.
std::optional<bool> read_bool(std::string_view value);
// True if `name` is one of the pgbalancer.* settings, ignoring case.
bool is_pooler_setting(std::string_view name);
// The next three functions require is_pooler_setting(name). On failure, set_client_option() returns an error with a
// SQLSTATE and leaves `client_options` unchanged. For `system_identifier`, see read_ticket().
Status set_client_option(ClientOptions &client_options, std::string_view name, std::string_view value,
                         uint64_t system_identifier);
void copy_client_option(ClientOptions &to, const ClientOptions &from, std::string_view name);
// Returns the value as SHOW prints it and set_client_option() accepts it, or an empty string if no limit or ticket is
// set.
std::string show_client_option(const ClientOptions &client_options, std::string_view name);

// A session's pgbalancer.* settings across transactions. A rollback undoes the transaction's changes, and a SET LOCAL
// value lasts until the transaction ends.
class PoolerSettings {
  public:
    PoolerSettings() = default;
    explicit PoolerSettings(const ClientOptions &at_start) : at_start_(at_start), now_(at_start) {}

    const ClientOptions &now() const { return now_; }
    const ClientOptions &at_start() const { return at_start_; }
    bool open() const { return open_; }

    // Starts a transaction: changes belong to it until end().
    void begin() {
        if (!open_) {
            open_ = true;
            before_ = kept_ = now_;
        }
    }
    void end(bool committed) {
        now_ = !open_ ? now_ : committed ? kept_ : before_;
        open_ = false;
    }
    // Copies the setting `name` from `from`. If `local` is set, the value lasts only for the transaction.
    void change(const ClientOptions &from, std::string_view name, bool local) {
        copy_client_option(now_, from, name);
        if (open_ && !local) {
            copy_client_option(kept_, from, name);
        }
    }
    void reset_all() {
        now_ = kept_ = at_start_;
        awaited_lsn_ = 0;
    }
    // The highest position of a WAIT FOR LSN. Reads must see it, as they must see the ticket, but also after a
    // rollback.
    uint64_t awaited_lsn() const { return awaited_lsn_; }
    void note_awaited(uint64_t lsn) { awaited_lsn_ = std::max(awaited_lsn_, lsn); }
    void carry(StateArchive &archive);

  private:
    ClientOptions at_start_;
    ClientOptions now_;
    ClientOptions before_; // in a transaction: the values after a rollback
    ClientOptions kept_;   // in a transaction: the values after a commit
    uint64_t awaited_lsn_ = 0;
    bool open_ = false;
};

} // namespace pgbalancer
