// console_call.h: one statement while the admin console runs it, and the commands that it can run.
//
// A command is a chain of steps, and a step never waits. A step that needs the other workers or the supervisor asks
// them, and names the step that gets the answer. The command is complete after a step that asks nothing.
#pragma once

#include "child/console/console_statement.h"
#include "child/console/worker_survey.h"
#include "child/protocol/wire.h"
#include "child/show/result_rows.h"
#include "ipc/control_channel.h"

#include <optional>
#include <string>
#include <string_view>
#include <utility>

namespace pgbalancer {

struct Config;
struct ConsoleCall;
using ConsoleStep = void (*)(ConsoleCall &call);

struct ConsoleCall {
    ConsoleCall(ServingWorker &owner, ConsoleStatement given, bool by_admin)
        : worker(owner), statement(std::move(given)), is_admin(by_admin) {}

    ServingWorker &worker;
    const ConsoleStatement statement;
    const bool is_admin;

    // -- The outcome.
    PoolerRows rows;
    std::string notices; // NoticeResponse messages
    std::optional<ClientError> error;
    void fail(std::string message, std::string detail = {}) {
        error = ClientError{"08P01", std::move(message), std::move(detail)};
    }

    // -- Asking. If the same step asks the workers again, the console first waits for a moment.
    void ask_workers(SurveyQuestion what, ConsoleStep then) {
        question = std::move(what);
        next = then;
    }
    void ask_supervisor(RequestKind kind, ConsoleStep then) {
        request.kind = kind;
        question.reset();
        next = then;
    }
    ConsoleStep next = nullptr;
    ConsoleStep on_cancel = nullptr; // undoes the command if its client cancels it
    std::optional<SurveyQuestion> question;
    RequestBody request{};
    std::string request_text; // for RequestKind::set
    SurveyResult survey;      // the answers, for the next step
    AnswerBody answer{};
};

struct ConsoleCommand {
    ConsoleStep first_step = nullptr; // null if there is no such command
    std::string columns = {};         // see ResultColumns; empty if the command returns no rows
};

ConsoleCommand find_console_report(std::string_view name, const Config &config); // SHOW; console_reports.cpp
ConsoleCommand find_console_command(const ConsoleStatement &statement, const Config &config); // console_commands.cpp

// Whether the name is one of PostgreSQL's settings that drivers set or read when they connect.
bool is_driver_setting(std::string_view name);

} // namespace pgbalancer
