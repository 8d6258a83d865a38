// admin_console.h: serves the clients of the database `pgbouncer`, by the simple and the extended protocol.
//
// Each worker has one AdminConsole. It needs no server connection, and never blocks. The state of its clients is kept
// here and not in Session, where it would cost every other client memory.
#pragma once

#include "child/admission/client_login.h"
#include "child/console/console_call.h"
#include "child/console/pool_statistics.h"
#include "common/event_loop.h"

#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

class AdminConsole {
  public:
    AdminConsole(ServingWorker &worker, ControlChannel &supervisor);

    // Handles the complete messages at the start of `data`. Returns the number of bytes consumed.
    size_t on_input(Session &session, std::string_view data);
    [[nodiscard]] bool on_survey_message(const ControlMessage &message); // false if it is malformed
    void on_supervisor_answer(const AnswerBody &answer);                 // ignored if no command waits for it
    void tick();
    // Call this between two turns of the loop, after all changes in shared memory are applied.
    void between_turns() {
        if (is_due_) {
            continue_commands();
        }
    }

    bool runs_command(const Session &session) const;
    void carry(StateArchive &archive, Session &session); // in an upgrade, while the session runs no command

  private:
    struct Portal {
        ConsoleStatement statement;
        ConsoleStep first_step = nullptr;
        ResultColumns columns;
        std::optional<PoolerRows> rows; // set when the command is complete
        size_t sent_rows = 0;
    };
    // A command that has begun, and is not complete.
    struct Running {
        std::unique_ptr<ConsoleCall> call;
        std::string portal;
        uint32_t max_rows = 0; // 0 = all
        bool is_simple = false;
        int64_t began_ms = 0;
        uint64_t tag = 0;       // of the question or request that is not answered yet; 0 = none
        int64_t repeats_ms = 0; // when the question is asked again; 0 if it was never repeated
    };
    struct Client {
        SessionId id{};
        std::map<std::string, Portal, std::less<>> statements;
        std::map<std::string, Portal, std::less<>> portals;
        Running running;
        std::string out; // messages for the client
        char transaction_status = 'I';
        bool skips_to_sync = false; // after an error in the extended protocol
    };

    // The protocol
    void on_message(Session &session, Client &client, char type, FieldReader &fields);
    bool prepare(Client &client, std::string_view text, Portal &portal) const;
    void on_query(Session &session, Client &client, FieldReader &fields);
    void on_parse(Client &client, FieldReader &fields) const;
    static void on_bind(Client &client, FieldReader &fields);
    static void on_describe(Client &client, FieldReader &fields);
    void execute(Session &session, Client &client, std::string_view portal, uint32_t max_rows, bool is_simple);
    static void complete(Client &client);
    static void send_rows(Client &client, Portal &portal, uint32_t max_rows);
    static void fail(Client &client, const ClientError &error);
    static void become_ready(Client &client);

    // Commands that wait
    void run_step(Client &client, ConsoleStep step);
    void ask(Client &client);
    void continue_commands();
    void continue_command(Session &session, Client &client);
    void on_timer() { is_due_ = true; }
    void end_abandoned_suspension();
    void release_memory();

    ServingWorker &worker_;
    ControlChannel &supervisor_;
    WorkerSurvey survey_;
    PoolBookkeeper bookkeeper_;
    std::map<uint64_t, Client> clients_;     // by Session::identity(); ended sessions are removed at the next tick
    std::map<uint64_t, AnswerBody> answers_; // from the supervisor, by tag
    uint64_t last_tag_ = 0;
    bool is_due_ = false;                // continue_commands() has work
    bool has_memory_to_release_ = false; // a long result was built
    TimerEvent timer_;
};

} // namespace pgbalancer
