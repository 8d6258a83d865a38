// lessee.h: whoever has leased a server connection, as far as that knows him: Session.
//
// What it asks and tells him goes up by functions that are declared here and defined where Session is
// (session_served.cpp): direct calls, for there are some in each message.
#pragma once

#include "child/protocol/endpoint.h"
#include "child/protocol/expectation.h"
#include "child/protocol/wire.h"
#include "child/server/drawn_here.h"
#include "child/state/client_settings.h"
#include "child/state/client_statements.h"
#include "child/state/lease.h"
#include "child/state/parameter_set.h"
#include "common/result.h"

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>

namespace pgbalancer {

class ServerConnection;

class Lessee : public Endpoint {
  public:
    uint32_t index() const { return index_; }
    // Unlike the index never used again; not 0.
    uint64_t identity() const { return identity_; }
    const ParameterSetRef &settings() const { return settings_.now(); }
    const ParameterSetRef &startup_settings() const { return settings_.at_start(); }
    // What a server connection must have been born with to serve it; empty: any that fits otherwise will do.
    const ParameterSetRef &needed_birth() const;
    bool searches_temp_schema() const { return settings_.searches_temp_schema(); }
    SequenceUser sequence_user() const { return {.identity = identity_, .index = index_, .draws = draws_}; }
    // As they will be when all that was sent is done.
    ClientStatements &statements() { return statements_; }
    uint32_t told_pid() const;                                  // in BackendKeyData
    uint32_t most_row_bytes() const { return most_row_bytes_; } // see ClientWishes

    // -- For operators.
    uint16_t pins() const { return pins_; }
    bool logged_in() const;
    std::string client_address() const;
    // As whom it has logged in; null: as the user of its server connections.
    const std::string *client_user() const { return client_user_.get(); }
    const std::string *application_name() const { return settings_.told()->find("application_name"); }

    // -- What it has under way.
    // Something not proven a read.
    bool changes_data() const { return lease_.changes; }
    // Statements of the open transaction may leave state behind.
    bool unsettled() const { return lease_.footprint.effects() != 0; }
    // What the session did to its server connection cannot be undone by DISCARD ALL, or leaves visible traces.
    bool leaves_unknown_state() const;
    // The server has got only a part of the client's message.
    bool mid_message() const;
    // Something will come of what is under way there, though the client has gone.
    bool is_worth_finishing(const ServerConnection &server) const;
    bool outlives_server() const;

    // -- What it is told of the replies.
    // True: pass ReadyForQuery on now. Otherwise it is sent when what is under way is finished.
    bool on_ready(char status);
    void on_command_complete(std::string_view tag);
    void on_error(const ServerReport &report);
    // What to tell the client besides; empty: nothing.
    std::string_view hint_on(const ServerReport &report) const;
    // The server needs a Sync of ours to go on. False: it is sent when the client's message is complete.
    bool may_send_sync();
    // The server answers nothing any more before the client's next Sync.
    void on_skipping();
    // The server takes CopyData.
    void on_copy_in();
    // True: pass the ParameterStatus on.
    bool on_parameter_status(std::string_view name, std::string_view value);
    void on_exchange_done(Purpose purpose, const Error *error, std::string_view report_body);
    void on_ticket(const std::string *answer, const Error &error);
    // The answer to a question of Purpose::check. Null: it has failed, as `error` says.
    void on_check(const std::string *answer, const Error &error);
    // The transaction that has just ended was rolled back.
    void on_rollback();
    // The standby has refused the read, and nothing of it was passed on.
    void on_read_refused();
    void on_replies_drained();

    // -- And of the connection.
    // All replies owed have been passed on and the lease need not go on.
    bool lease_ends() const { return lease_.ends; }
    void finish_lease();
    void on_server_blocked();
    void on_server_unblocked();
    // Its process has ended, and it will turn out what that means: nothing more is sent there.
    void on_server_ending();
    void on_server_closed(ServerConnection &server, std::string_view why);
    // Ends the session: an ErrorResponse with severity FATAL, then close.
    void end(const ClientError &error);

  protected:
    Lessee(uint32_t index, uint64_t identity, const ParameterSetRef &no_settings)
        : settings_(no_settings), identity_(identity), index_(index) {}
    ~Lessee() = default;

    Lease lease_; // as new while there is none
    ClientSettings settings_;
    ClientStatements statements_;
    std::unique_ptr<const std::string> client_user_;
    uint64_t identity_;
    uint32_t index_;
    uint32_t draws_ = 0;
    uint32_t most_row_bytes_ = UINT32_MAX;
    uint16_t pins_ = 0;
};

} // namespace pgbalancer
