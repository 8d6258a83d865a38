// lessee.h: Lessee is the interface through which a server connection calls the Session that has leased it.
//
// The functions are declared here and defined with Session (session_served.cpp). They are not virtual, because several
// of them are called for every message.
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
    // Identifies the session. Unlike the index, the identity is never reused, and it is never 0.
    uint64_t identity() const { return identity_; }
    const ParameterSetRef &settings() const { return settings_.now(); }
    const ParameterSetRef &startup_settings() const { return settings_.at_start(); }
    // The startup settings that a server connection needs to serve this session; empty if there is no requirement.
    const ParameterSetRef &needed_birth() const;
    bool searches_temp_schema() const { return settings_.searches_temp_schema(); }
    SequenceUser sequence_user() const { return {.identity = identity_, .index = index_, .draws = draws_}; }
    // The client's prepared statements, as they will be once the server has run all messages sent so far.
    ClientStatements &statements() { return statements_; }
    uint32_t told_pid() const;                                  // the process ID sent to the client in BackendKeyData
    uint32_t most_row_bytes() const { return most_row_bytes_; } // see ClientWishes

    // -- Information shown to operators.
    uint16_t pins() const { return pins_; }
    bool logged_in() const;
    std::string client_address() const;
    // The name that the client logged in with, or null if it equals the user of the server connections.
    const std::string *client_user() const { return client_user_.get(); }
    const std::string *application_name() const { return settings_.told()->find("application_name"); }

    // -- The session's work in progress.
    // True if the lease has run a statement that is not known to be a read.
    bool changes_data() const { return lease_.changes; }
    // Statements of the open transaction may leave state behind.
    bool unsettled() const { return lease_.footprint.effects() != 0; }
    // True if DISCARD ALL cannot undo what the session did to its server connection, or would leave visible traces.
    bool leaves_unknown_state() const;
    // True if the server has received only part of the client's current message.
    bool mid_message() const;
    // True if the running work should finish although the client has disconnected, because it will be committed.
    bool is_worth_finishing(const ServerConnection &server) const;
    bool outlives_server() const;

    // -- Notifications about the server's replies.
    // Returns true if ReadyForQuery is to be forwarded now. Otherwise the session sends it after its pending work.
    bool on_ready(char status);
    void on_command_complete(std::string_view tag);
    void on_error(const ServerReport &report);
    // Returns a hint to add to this error for the client, or an empty string.
    std::string_view hint_on(const ServerReport &report) const;
    // Returns true if pgbalancer may send the Sync that the server waits for. Otherwise the session sends that Sync
    // once the client's current message is complete.
    bool may_send_sync();
    // Called when the server skips all messages until the client's next Sync.
    void on_skipping();
    // Called when the server starts to accept CopyData.
    void on_copy_in();
    // Returns true if the ParameterStatus is to be forwarded to the client.
    bool on_parameter_status(std::string_view name, std::string_view value);
    void on_exchange_done(Purpose purpose, const Error *error, std::string_view report_body);
    void on_ticket(const std::string *answer, const Error &error);
    // Receives the answer to a Purpose::check query. If the query failed, `answer` is null and `error` says why.
    void on_check(const std::string *answer, const Error &error);
    // Called when the transaction that has just ended was rolled back.
    void on_rollback();
    // Called when a standby has refused a read, and the client has received no part of the reply.
    void on_read_refused();
    void on_replies_drained();

    // -- Notifications about the connection.
    // True if all pending replies have been forwarded and the lease can end.
    bool lease_ends() const { return lease_.ends; }
    void finish_lease();
    void on_server_blocked();
    void on_server_unblocked();
    // Called when the server process has exited and the cause is still being checked. The session must stop sending.
    void on_server_ending();
    void on_server_closed(ServerConnection &server, std::string_view why);
    // Ends the session: sends an ErrorResponse with severity FATAL, then closes the client connection.
    void end(const ClientError &error);

  protected:
    Lessee(uint32_t index, uint64_t identity, const ParameterSetRef &no_settings)
        : settings_(no_settings), identity_(identity), index_(index) {}
    ~Lessee() = default;

    Lease lease_; // has its default values between leases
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
