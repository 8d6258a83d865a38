#include "child/session/local_resets.h"

#include "child/session/serving_worker.h"
#include "common/text.h"
#include "sql/parsed_commands.h"

#include <algorithm>
#include <string>
#include <utility>
#include <vector>

namespace pgbalancer {

namespace {

constexpr std::string_view kUnlockFunction = "pg_advisory_unlock_all";

std::string_view tag_of(ResetCommand command) {
    switch (command) {
    case ResetCommand::discard_all: return "DISCARD ALL";
    case ResetCommand::discard_sequences: return "DISCARD SEQUENCES";
    case ResetCommand::discard_temp: return "DISCARD TEMP";
    case ResetCommand::reset_all:
    case ResetCommand::reset_authorization: return "RESET";
    case ResetCommand::set_default_authorization: return "SET";
    case ResetCommand::deallocate_all: return "DEALLOCATE ALL";
    case ResetCommand::close_all: return "CLOSE CURSOR ALL";
    case ResetCommand::unlisten_all: return "UNLISTEN";
    case ResetCommand::unlock_all: return "SELECT 1";
    }
    return {};
}

// Appends the RowDescription of pg_advisory_unlock_all(), which returns void.
void append_unlock_columns(std::string &out, uint16_t format) {
    constexpr uint32_t kVoid = 2278; // the type's OID in pg_type.dat
    MessageWriter w(out);
    w.begin('T').u16(1).string(kUnlockFunction).u32(0).u16(0).u32(kVoid).u16(4).u32(UINT32_MAX).u16(format).end();
}

void append_reset_result(std::string &out, ResetCommand command) {
    if (command == ResetCommand::unlock_all) {
        MessageWriter(out).begin('D').u16(1).u32(0).end(); // void is empty in both formats
    }
    append_command_complete(out, tag_of(command));
}

// Whether the worker has all of the session's state. A pool that does without pins leaves state on its connections. A
// login trigger's settings are known only there, and a reset removes them.
bool has_no_state_at_server(const Session &session) {
    return session.server() == nullptr && session.pins() == kNotPinned && session.transaction.none() &&
           !session.pool()->shares_state() && session.pool()->unpinned() == kNotPinned &&
           !session.database().login_trigger_may(kOpaque | kPinSession);
}

// Whether a user's function may run instead of the builtin one. That needs a search path which names pg_catalog.
bool may_hide_unlock_function(Session &session) {
    const CatalogFacts &facts = current_facts(session);
    return facts.snapshot().functions.contains(kUnlockFunction) ||
           (!facts.knows(kUnlockFunction) && std::ranges::count(search_path_of(session).schemas, "pg_catalog") != 0);
}

// Like read_reset_commands(). The result is also empty if the text names a node, or may have an invalid encoding.
std::vector<ResetCommand> reset_commands_in(const Session &session, std::string_view text) {
    std::vector<ResetCommand> commands = read_reset_commands(text);
    const bool is_plain =
        commands.empty() || text.find_first_of("-/") == std::string_view::npos ||
        (std::ranges::all_of(text, is_ascii) && classify_for(session, text)->what().hint == RoutingHint::none);
    return is_plain ? commands : std::vector<ResetCommand>();
}

// What the commands of one Query or batch reset together. Their order makes no difference.
class SessionReset {
  public:
    explicit SessionReset(Session &session) : session_(session), after_(session.settings) {}

    void add(ResetCommand command) {
        commands_ |= 1U << static_cast<unsigned>(command);
        count_++;
    }
    bool empty() const { return count_ == 0; }
    bool deallocates() const { return covers(ResetCommand::deallocate_all); }

    // Works out the settings afterwards. Returns false if only a server knows the answer.
    bool plan();
    // Changes the session as planned, and sends `out` with the ParameterStatus messages and ReadyForQuery.
    void run(std::string &&out);

  private:
    bool has(ResetCommand command) const { return (commands_ & 1U << static_cast<unsigned>(command)) != 0; }
    bool covers(ResetCommand command) const { return has(command) || has(ResetCommand::discard_all); }
    bool plan_reports();

    Session &session_;
    ClientSettings after_;
    std::string reports_;
    uint32_t commands_ = 0; // one bit for each ResetCommand
    uint32_t count_ = 0;
};

bool SessionReset::plan() {
    const ClientSettings &before = session_.settings;
    // PostgreSQL refuses DISCARD ALL beside another statement.
    if ((has(ResetCommand::discard_all) && count_ > 1) ||
        (has(ResetCommand::unlock_all) && may_hide_unlock_function(session_))) {
        return false;
    }
    if (covers(ResetCommand::reset_all) && before.now() != before.at_start()) {
        (void)after_.reset({"all"}, true);
    }
    // The role decides what may be reset, and what is_superuser becomes.
    const bool resets_role = covers(ResetCommand::reset_authorization) || has(ResetCommand::set_default_authorization);
    if (before.has_role() || before.chose_role()) {
        return !resets_role && after_.now() == before.now();
    }
    return after_.now() == before.now() || plan_reports();
}

// A reported setting gets the value that a login with the session's startup settings is told, if that is cached.
bool SessionReset::plan_reports() {
    const ClientSettings &before = session_.settings;
    const ParameterSetRef at_login = session_.pool()->reported_for(before.at_start());
    ParameterSetRef reported = before.reported();
    for (const auto &entry : before.reported()->entries()) {
        const std::string name = lower_case(entry.name);
        if (before.now()->find(name) == after_.now()->find(name)) { // equal texts have one address
            continue;
        }
        const std::string *value = at_login ? at_login->find(entry.name) : nullptr;
        if (value == nullptr) {
            return false;
        }
        reported = reported->table().with(*reported, entry.name, *value);
    }
    reports_ = after_.report_changes(reported);
    return true;
}

void SessionReset::run(std::string &&out) {
    session_.settings = std::move(after_);
    if (covers(ResetCommand::reset_all)) {
        session_.options.reset_all(session_);
    }
    if (covers(ResetCommand::discard_sequences)) {
        session_.sequences.on_discarded(session_);
    }
    if (deallocates()) {
        session_.statements.remove_named();
    }
    session_.node_choice.end(); // the request may have waited for a server before
    end_transaction(session_, true);
    out += reports_;
    send_answer(session_, std::move(out), 'I');
    bump(session_.pool()->counters().transactions);
    bump(session_.pool()->counters().queries);
}

// Collects the replies to a batch in which each statement is a ResetCommand, and is executed right after its Bind.
// The session does not change until answer() is called.
class ResetBatch {
  public:
    explicit ResetBatch(Session &session) : session_(session), reset_(session) {}

    // Takes the next message before Sync. Returns false if a server must run the batch.
    bool take(char type, FieldReader fields) {
        const bool fits = !reset_.deallocates() && // a later message may name a statement that is gone
                          (type == 'P'   ? parse(fields)
                           : type == 'B' ? bind(fields)
                           : type == 'D' ? describe(fields)
                                         : type == 'E' && execute(fields));
        return fits && fields.ok() && fields.rest().empty();
    }
    bool answer();

  private:
    bool parse(FieldReader &fields);
    bool bind(FieldReader &fields);
    bool describe(FieldReader &fields);
    bool execute(FieldReader &fields);
    PreparedStatementRef find(std::string_view name) const;
    std::optional<ResetCommand> command_in(std::string_view text) const {
        const std::vector<ResetCommand> commands = reset_commands_in(session_, text);
        return commands.size() == 1 ? std::optional(commands.front()) : std::nullopt;
    }
    std::optional<ResetCommand> command_named(std::string_view name) const {
        const PreparedStatementRef statement = find(name);
        return statement ? command_in(statement->text()) : std::nullopt;
    }

    static constexpr size_t kMaxParsed = 16;

    Session &session_;
    SessionReset reset_;
    std::vector<NamedStatement> parsed_;
    std::optional<ResetCommand> bound_; // to the unnamed portal, and not executed yet
    uint16_t format_ = 0;               // of that portal's column
    std::string out_;
};

PreparedStatementRef ResetBatch::find(std::string_view name) const {
    const auto parsed = std::ranges::find(parsed_.rbegin(), parsed_.rend(), name, &NamedStatement::name);
    const ClientStatement *known = parsed != parsed_.rend() ? &*parsed : session_.statements.find(name);
    return known != nullptr ? known->statement : PreparedStatementRef();
}

bool ResetBatch::parse(FieldReader &fields) {
    const std::string_view name = fields.string();
    const std::string_view text = fields.string();
    const std::string_view types = fields.rest();
    if (fields.u16() != 0 || !fields.ok() || !command_in(text) || parsed_.size() == kMaxParsed ||
        (!name.empty() && (find(name) || name.starts_with(kServerStatementPrefix)))) {
        return false;
    }
    parsed_.emplace_back(name, intern_statement(session_, text, types));
    out_.append(kParseComplete, sizeof kParseComplete);
    return true;
}

bool ResetBatch::bind(FieldReader &fields) {
    if (bound_ || !fields.string().empty()) {
        return false;
    }
    bound_ = command_named(fields.string());
    // Returns the format that applies to all values: 0 for text, 1 for binary, and more if it is not valid here.
    const auto take_format = [&fields]() -> uint16_t {
        const uint16_t count = fields.u16();
        return count == 1 ? fields.u16() : count;
    };
    const bool has_no_parameters = take_format() <= 1 && fields.u16() == 0;
    format_ = take_format();
    out_.append(kBindComplete, sizeof kBindComplete);
    return bound_ && has_no_parameters && format_ <= 1;
}

bool ResetBatch::describe(FieldReader &fields) {
    const uint8_t kind = fields.u8();
    const std::string_view name = fields.string();
    const std::optional<ResetCommand> command = kind == 'S'                   ? command_named(name)
                                                : kind == 'P' && name.empty() ? bound_
                                                                              : std::nullopt;
    if (kind == 'S') {
        MessageWriter(out_).begin('t').u16(0).end();
    }
    if (command == ResetCommand::unlock_all) {
        append_unlock_columns(out_, kind == 'S' ? 0 : format_);
    } else {
        MessageWriter(out_).begin('n').end();
    }
    return command.has_value();
}

bool ResetBatch::execute(FieldReader &fields) {
    const std::optional<ResetCommand> command = std::exchange(bound_, std::nullopt);
    if (!command || !fields.string().empty()) {
        return false;
    }
    reset_.add(*command);
    append_reset_result(out_, *command);
    return fields.u32() != 1 || command != ResetCommand::unlock_all; // a limit of one row would suspend the portal
}

bool ResetBatch::answer() {
    if (bound_ || reset_.empty() || !reset_.plan()) {
        return false;
    }
    for (NamedStatement &statement : parsed_) {
        session_.statements.define(std::move(statement));
    }
    reset_.run(std::move(out_));
    return true;
}

} // namespace

bool answer_reset_query(Session &session, std::string_view text) {
    if (!has_no_state_at_server(session)) {
        return false;
    }
    SessionReset reset(session);
    std::string out;
    for (const ResetCommand command : reset_commands_in(session, text)) {
        reset.add(command);
        if (command == ResetCommand::unlock_all) {
            append_unlock_columns(out, 0);
        }
        append_reset_result(out, command);
    }
    if (reset.empty() || !reset.plan()) {
        return false;
    }
    session.statements.remove({}); // a Query destroys the unnamed statement
    reset.run(std::move(out));
    return true;
}

std::optional<size_t> answer_reset_batch(Session &session, std::string_view data) {
    if (!has_no_state_at_server(session)) {
        return {};
    }
    ResetBatch batch(session);
    for (BatchReader reader(data);;) {
        const BatchReader::Step step = reader.next();
        if (step != BatchReader::Step::message) {
            const bool waits = step == BatchReader::Step::incomplete && !session.buffer.is_cut();
            return waits ? std::optional<size_t>(0) : std::nullopt;
        }
        if (reader.type() == 'S') {
            return reader.body().empty() && batch.answer() ? std::optional(reader.bytes()) : std::nullopt;
        }
        if (!batch.take(reader.type(), FieldReader(reader.body()))) {
            return {};
        }
    }
}

} // namespace pgbalancer
