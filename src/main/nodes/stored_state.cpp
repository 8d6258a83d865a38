#include "main/nodes/stored_state.h"

#include "common/json.h"
#include "failover/history.h"
#include "main/nodes/node_table.h"
#include "shm/layout.h"

#include <algorithm>
#include <cstdint>
#include <cstdlib>
#include <optional>
#include <string>
#include <type_traits>
#include <utility>
#include <vector>

namespace pgbalancer {

// ---- The fields of the records ----

// Copies the fields of a record to a JSON object, or from one. Each record has one list of fields, map_fields(), which
// serves both directions, so that neither can miss a field. The lists are a stored format: releases exchange it.
class JsonFields {
  public:
    JsonFields() : object_(Json::object()), writing_(true) {}
    explicit JsonFields(Json object) : object_(std::move(object)), writing_(false) {} // reads `object`

    bool writing() const { return writing_; }
    const Json &object() const { return object_; }

    template <WholeNumber T> void number(const char *name, T &value, std::type_identity_t<T> if_missing = 0) {
        if (writing_) {
            object_.set(name, value);
        } else {
            const auto found = object_.member(name).integer();
            value = found && std::in_range<T>(*found) ? static_cast<T>(*found) : if_missing;
        }
    }
    void node(const char *name, NodeNumber &value) {
        int32_t stored = to_integer(value);
        number(name, stored, to_integer(kNoNodeNumber));
        value = NodeNumber{stored};
    }
    template <class Enum> void choice(const char *name, Enum &value, Enum last) {
        auto code = static_cast<uint8_t>(value);
        number(name, code);
        value = std::min(static_cast<Enum>(code), last);
    }
    template <size_t N> void text(const char *name, FixedText<N> &value) {
        std::string copy(value.view());
        text(name, copy);
        value.set(copy);
    }
    void text(const char *name, std::string &value);
    void flag(const char *name, bool &value);
    void weight(const char *name, std::optional<double> &value); // a negative weight is read as 0

    template <class Record> void list(const char *name, std::vector<Record> &records);
    // Stores only the used entries of an array. The first entry with timeline 0 ends them.
    template <class Record, size_t N> void list(const char *name, std::array<Record, N> &records) {
        std::vector<Record> used(records.begin(), std::ranges::find(records, 0, &Record::timeline));
        list(name, used);
        std::copy_n(used.begin(), std::min(used.size(), N), records.begin());
    }
    void rare_flag(const char *name, bool &value); // stored only if it is true

  private:
    Json object_;
    bool writing_;
};

void map_fields(JsonFields &fields, SavedNodes &cluster); // without the nodes, and with only the history's first fields
void map_fields(JsonFields &fields, SavedNode &node);
void map_fields(JsonFields &fields, AcceptedHistory &history);
void map_fields(JsonFields &fields, Fork &fork);
void map_fields(JsonFields &fields, GivenUpTail &tail);
void map_fields(JsonFields &fields, SavedEvent &event);
void map_fields(JsonFields &fields, SavedOperation &operation);
void map_fields(JsonFields &fields, SavedSchedule &schedule);

template <class Record> Json record_to_json(Record record) {
    JsonFields fields;
    map_fields(fields, record);
    return fields.object();
}

template <class Record> Record record_from_json(const Json &object) {
    Record record;
    JsonFields fields(object);
    map_fields(fields, record);
    return record;
}

template <class Record> void JsonFields::list(const char *name, std::vector<Record> &records) {
    if (writing_) {
        Json array = Json::array();
        for (const Record &record : records) {
            array.add(record_to_json(record));
        }
        object_.set(name, array);
    } else {
        for (const Json &element : object_.member(name).elements()) {
            records.push_back(record_from_json<Record>(element));
        }
    }
}

// Parses the state file or the agreed state, which must be a JSON object.
Result<Json> parse_state_object(std::string_view text);

void JsonFields::text(const char *name, std::string &value) {
    if (!writing_) {
        value = object_.member(name).string().value_or("");
        return;
    }
    // Texts come from servers and may be cut inside a character. In invalid UTF-8, non-ASCII bytes become '?'.
    std::string plain = value;
    if (!is_valid_utf8(plain)) {
        std::ranges::replace_if(plain, [](char c) { return (c & 0x80) != 0; }, '?');
    }
    object_.set(name, plain);
}

void JsonFields::flag(const char *name, bool &value) {
    if (writing_) {
        object_.set(name, value);
    } else {
        value = object_.member(name).boolean() == true;
    }
}

void JsonFields::rare_flag(const char *name, bool &value) {
    if (!writing_ || value) {
        flag(name, value);
    }
}

void JsonFields::weight(const char *name, std::optional<double> &value) {
    if (writing_) {
        object_.set(name, value);
    } else {
        const auto found = object_.member(name).number();
        value = found && *found < 0 ? 0 : found;
    }
}

namespace {

constexpr int kHistoryVersion = 1;
constexpr int kPromiseVersion = 1;

void map_promise(JsonFields &fields, SavedPromise &promise) {
    fields.number("serial", promise.serial);
    fields.flag("managed", promise.is_managed);
    fields.text("primary", promise.primary);
    fields.number("timeline", promise.timeline);
    fields.text("list", promise.list);
    if (!fields.writing() || promise.is_shared) {
        fields.flag("shared", promise.is_shared);
    }
}

Json promise_to_json(SavedPromise promise) {
    JsonFields fields;
    map_promise(fields, promise);
    Json holders = Json::array();
    for (const std::string &holder : promise.holders) {
        holders.add(holder);
    }
    return Json::object({{"version", kPromiseVersion}, {"holders", holders}}).merge(fields.object());
}

// Earlier releases store no promise. The holders in a later version's promise may mean less, so they do not count.
SavedPromise read_promise(const Json &stored) {
    SavedPromise promise;
    JsonFields fields(stored);
    map_promise(fields, promise);
    if (stored.member("version").integer() == kPromiseVersion) {
        for (const Json &holder : stored.member("holders").elements()) {
            promise.holders.emplace_back(holder.string().value_or(""));
        }
    }
    return promise;
}

void map_identity(JsonFields &fields, AcceptedHistory &history) {
    std::string identifier = std::to_string(history.system_identifier); // text, because JSON integers are signed
    fields.text("system_identifier", identifier);
    history.system_identifier = strtoull(identifier.c_str(), nullptr, 10);
    fields.number("timeline", history.timeline);
}

// Completes `cluster` from the stored accepted history. Earlier releases store only the system identifier and the
// timeline, and may have changed them without the rest. The history then starts from these two, without a position.
void read_history(const Json &stored, SavedNodes &cluster) {
    const auto history = record_from_json<AcceptedHistory>(stored);
    if (stored.member("version").integer() == kHistoryVersion &&
        history.system_identifier == cluster.history.system_identifier &&
        history.timeline == cluster.history.timeline) {
        cluster.history = history;
    } else {
        cluster.history.writer = cluster.primary;
        cluster.history.generation = history.generation;
        cluster.history.is_standby_site = history.is_standby_site;
    }
}

} // namespace

void map_fields(JsonFields &fields, Fork &fork) {
    fields.number("timeline", fork.timeline);
    fields.number("lsn", fork.lsn);
}

void map_fields(JsonFields &fields, GivenUpTail &tail) {
    fields.number("timeline", tail.timeline);
    fields.node("writer", tail.writer);
    fields.number("lsn", tail.lsn);
    fields.number("time_us", tail.time_us);
    fields.rare_flag("unacknowledged", tail.is_unacknowledged);
}

namespace {

// The stage of a promotion is not stored. A single pgbalancer derives its promise again, and an agreed promise is in
// the part `operation`.
void map_successor(JsonFields &fields, AcceptedHistory &history) {
    Promotion &promotion = history.promotion;
    NodeNumber successor = history.successor();
    fields.node("successor", successor);
    fields.number("successor_lsn", promotion.lsn);
    fields.flag("gives_up_tail", promotion.gives_up_tail);
    fields.number("promotion_us", promotion.time_us);
    fields.rare_flag("proven", promotion.is_proven);
    if (!fields.writing() && names_node(successor)) {
        promotion.node = successor;
        promotion.stage = promotion.time_us != 0 ? PromotionStage::chosen : PromotionStage::accepted;
    }
}

} // namespace

void map_fields(JsonFields &fields, AcceptedHistory &history) {
    int version = kHistoryVersion;
    fields.number("version", version);
    map_identity(fields, history);
    fields.number("lsn", history.lsn);
    fields.number("record_lsn", history.record_lsn);
    fields.number("next_xid", history.next_xid);
    fields.number("forks_of", history.forks.timeline);
    fields.list("forks", history.forks.list);
    fields.node("writer", history.writer);
    map_successor(fields, history);
    fields.list("given_up", history.given_up);
    fields.number("generation", history.generation);
    fields.rare_flag("standby_site", history.is_standby_site);
    if (!fields.writing() || history.followed_site != 0) {
        fields.number("followed_site", history.followed_site);
    }
}

void map_fields(JsonFields &fields, SavedNodes &cluster) {
    fields.number("epoch", cluster.epoch);
    map_identity(fields, cluster.history);
    fields.node("primary", cluster.primary);
    fields.number("num_sync", cluster.num_sync);
    fields.rare_flag("synchronous_unknown", cluster.synchronous_unknown);
}

void map_fields(JsonFields &fields, SavedNode &node) {
    fields.node("node", node.id);
    fields.text("hostname", node.hostname);
    fields.number("port", node.port);
    fields.flag("detached", node.detached);
    fields.flag("diverged", node.diverged);
    fields.rare_flag("own_wal", node.own_wal);
    fields.rare_flag("missed_wal", node.missed_wal);
    fields.rare_flag("cascades", node.cascades);
    fields.rare_flag("former_primary", node.former_primary);
    if (!fields.writing() || names_node(node.left_behind_at)) {
        fields.node("left_behind_at", node.left_behind_at);
    }
    fields.flag("synchronous", node.synchronous);
    if (!fields.writing() || node.stored_lsn != 0) {
        fields.number("stored_lsn", node.stored_lsn);
    }
    fields.weight("weight", node.weight);
    std::optional configured = node.configured_weight;
    fields.weight("configured_weight", configured);
    node.configured_weight = configured.value_or(0);
}

void map_fields(JsonFields &fields, SavedEvent &event) {
    fields.number("number", event.number);
    fields.choice("type", event.type, kLastEventType);
    fields.node("node", event.node);
    fields.node("old_primary", event.old_primary);
    fields.number("epoch", event.epoch);
    fields.number("time_us", event.time_us);
    fields.number("duration_us", event.duration_us);
    if (!fields.writing() || event.peer >= 0) {
        fields.number("peer", event.peer, -1);
    }
    fields.text("text", event.text);
}

void map_fields(JsonFields &fields, SavedOperation &operation) {
    fields.number("number", operation.id);
    fields.choice("kind", operation.kind, OperationKind::follow);
    fields.choice("state", operation.state, OperationState::failed);
    fields.number("percent", operation.percent);
    fields.node("node", operation.node);
    fields.node("old_primary", operation.old_primary);
    fields.number("started_us", operation.started_us);
    fields.number("ended_us", operation.ended_us);
    fields.number("hold_us", operation.hold_us);
    if (!fields.writing() || operation.outage_us != 0) {
        fields.number("outage_us", operation.outage_us);
    }
    fields.text("phase", operation.phase);
    fields.text("message", operation.message);
}

void map_fields(JsonFields &fields, SavedSchedule &schedule) {
    fields.number("number", schedule.id);
    fields.choice("kind", schedule.kind, OperationKind::restart);
    fields.flag("force", schedule.force);
    fields.node("node", schedule.node);
    fields.node("candidate", schedule.candidate);
    fields.number("if_pending", schedule.conditions.pending);
    fields.choice("if_role", schedule.conditions.role, NodeRole::standby);
    fields.number("if_older_than", schedule.conditions.older_than);
    fields.number("seconds", schedule.seconds);
    fields.number("at_us", schedule.at_us);
}

Result<Json> parse_state_object(std::string_view text) {
    const auto root = Json::parse(text, DuplicateKeys::last_wins);
    if (!root || !root->is_object()) {
        return Error{root ? "not a JSON object" : root.error().message};
    }
    return *root;
}

// ---- The state file ----

namespace {

constexpr int kVersion = 1;

void map_state(JsonFields &fields, SavedState &state) {
    int version = kVersion;
    fields.number("version", version);
    map_fields(fields, state.nodes);
    fields.number("maintenance_since_us", state.maintenance_since_us);
    fields.rare_flag("has_slots", state.nodes.has_slots);
    fields.list("nodes", state.nodes.nodes);
    fields.list("operations", state.operations);
    fields.list("events", state.events);
    fields.list("schedules", state.schedules);
}

} // namespace

std::string write_state(const SavedState &state) {
    SavedState copy = state;
    JsonFields fields;
    map_state(fields, copy);
    Json root = fields.object();
    if (state.nodes.history != AcceptedHistory{}) {
        root.set("history", record_to_json(state.nodes.history));
    }
    if (state.nodes.promise.serial != 0) {
        root.set("synchronous", promise_to_json(state.nodes.promise));
    }
    return root.dump(JsonStyle::state_file) + "\n";
}

Result<SavedState> read_state(const std::string &text) {
    const auto root = parse_state_object(text);
    const auto version = root ? root->member("version").integer() : std::nullopt;
    if (version != kVersion) {
        return Error{version > kVersion ? "a newer version of pgbalancer has written it"
                     : text.empty()     ? "the file is empty"
                                        : "the file is damaged"};
    }
    SavedState state;
    JsonFields fields(*root);
    map_state(fields, state);
    read_history(root->member("history"), state.nodes);
    state.nodes.promise = read_promise(root->member("synchronous"));
    return state;
}

// ---- The agreed state ----

namespace {

// The agreed state has two more fields for each node than the state file. It has no position, which changes too often.
void map_agreed_node(JsonFields &fields, SavedNode &node) {
    node.stored_lsn = 0;
    map_fields(fields, node);
    fields.flag("at_once", node.at_once);
    int64_t seconds = node.drain_timeout.count();
    fields.number("patience", seconds);
    node.drain_timeout = std::chrono::seconds(std::in_range<uint32_t>(seconds) ? seconds : 0);
}

void map_agreed_operation(JsonFields &fields, SavedAgreedOperation &operation) {
    map_fields(fields, operation.published);
    fields.number("peer", operation.peer, -1);
    fields.number("hold", operation.hold);
    operation.hold &= kNodeHolds;
    fields.flag("promoted", operation.promoted);
    fields.flag("asked", operation.asked);
    if (!fields.writing() || operation.given_up_us != 0) {
        fields.number("given_up_us", operation.given_up_us);
    }
    fields.number("attempt", operation.attempt, 1);
    if (!fields.writing() || operation.restart_timeout_ms != 0) {
        fields.number("restart_timeout_ms", operation.restart_timeout_ms);
        fields.number("restart_server", operation.restart_server);
    }
}

void map_promise(JsonFields &fields, Promotion &promise) {
    fields.node("promised", promise.node);
    if (!fields.writing() || promise.operation != 0) {
        fields.number("promised_by", promise.operation);
    }
}

// Adds the promise in the part `operation` to the promotion in the part `history`. An earlier release may lack that
// part, or the number of the promise's operation.
void read_agreed_promise(const Json &stored, ClusterState &state) {
    JsonFields fields(stored);
    Promotion promise;
    map_promise(fields, promise);
    if (names_node(promise.node)) {
        promise.operation = promise.operation != 0 ? promise.operation : state.operation.published.id;
        Promotion &promotion = state.nodes.history.promotion;
        promotion = next_promotion(promotion, {PromotionEvent::promised, promise});
    }
}

// The parts that are JSON objects. The other parts are "nodes", an array, "history", "synchronous" and
// "credentials".
constexpr const char *kObjectParts[] = {"cluster", "operation", "schedules", "maintenance", "paused", "parameters"};

void map_part(JsonFields &fields, std::string_view name, ClusterState &state) {
    if (name == "cluster") {
        map_fields(fields, state.nodes);
    } else if (name == "operation") {
        map_agreed_operation(fields, state.operation);
        const Promotion &promotion = state.nodes.history.promotion;
        Promotion promise = promotion.is_promised() ? promotion : Promotion{};
        map_promise(fields, promise); // only for writing; see read_agreed_promise()
    } else if (name == "schedules") {
        fields.number("last", state.last_schedule);
        fields.list("list", state.schedules);
    } else if (name == "maintenance") {
        fields.number("since_us", state.maintenance_since_us);
    } else if (name == "paused") {
        fields.number("since_us", state.paused_since_us);
    } else if (name == "parameters") {
        fields.text("lines", state.parameters);
    }
}

StateParts parts_of(ClusterState state) {
    Json nodes = Json::array();
    for (SavedNode &node : state.nodes.nodes) {
        JsonFields fields;
        map_agreed_node(fields, node);
        nodes.add(fields.object());
    }
    StateParts parts{{"nodes", nodes.dump(JsonStyle::canonical)}};
    parts["history"] = record_to_json(state.nodes.history).dump(JsonStyle::canonical);
    if (state.nodes.promise.serial != 0) {
        parts["synchronous"] = promise_to_json(state.nodes.promise).dump(JsonStyle::canonical);
    }
    if (!state.credentials.empty()) {
        parts["credentials"] = state.credentials;
    }
    for (const char *name : kObjectParts) {
        JsonFields fields;
        map_part(fields, name, state);
        parts[name] = fields.object().dump(JsonStyle::canonical);
    }
    return parts;
}

uint64_t revision_in(const Json &object) {
    uint64_t revision = 0;
    JsonFields(object).number("revision", revision);
    return revision;
}

} // namespace

Result<AgreedSnapshot> read_agreed(std::string_view text) {
    const auto root = parse_state_object(text);
    if (!root) {
        return root.error();
    }
    AgreedSnapshot agreed;
    agreed.revision = revision_in(*root);
    const Json values = root->member("values");
    for (const char *name : values.names()) {
        agreed.revisions[name] = revision_in(values.member(name));
        JsonFields fields(values.member(name).member("value"));
        map_part(fields, name, agreed.state);
    }
    read_history(values.at("history.value"), agreed.state.nodes);
    read_agreed_promise(values.at("operation.value"), agreed.state);
    agreed.state.nodes.promise = read_promise(values.at("synchronous.value"));
    if (agreed.has("credentials")) {
        agreed.state.credentials = values.at("credentials.value").dump(JsonStyle::canonical);
    }
    for (const Json &node : values.at("nodes.value").elements()) {
        JsonFields fields(node);
        map_agreed_node(fields, agreed.state.nodes.nodes.emplace_back());
    }
    for (const Json &entry : root->member("events").elements()) {
        agreed.events.push_back(
            {.revision = revision_in(entry), .event = record_from_json<SavedEvent>(entry.member("value"))});
    }
    return agreed;
}

StateParts differences(const ClusterState &present, const AgreedSnapshot &agreed) {
    StateParts parts = parts_of(present);
    StateParts before = parts_of(agreed.state);
    SavedNodes cluster = agreed.state.nodes;
    cluster.epoch = std::max(cluster.epoch, present.nodes.epoch);
    before["cluster"] = record_to_json(cluster).dump(JsonStyle::canonical);
    std::erase_if(parts, [&](const auto &part) { return agreed.has(part.first) && before[part.first] == part.second; });
    if (parts.size() == 1 && agreed.has("history") &&
        has_only_advanced(agreed.state.nodes.history, present.nodes.history)) {
        parts.erase("history");
    }
    return parts;
}

std::string write_command(const StateParts &parts, const Revisions &expected, std::span<const SavedEvent> events,
                          int self) {
    Json expect = Json::object();
    for (const auto &[name, revision] : expected) {
        expect.set(name.c_str(), revision);
    }
    Json set = Json::object();
    for (const auto &[name, text] : parts) {
        if (const auto value = Json::parse(text, DuplicateKeys::last_wins)) {
            set.set(name.c_str(), *value);
        }
    }
    Json list = Json::array();
    for (SavedEvent event : events) {
        event.peer = self;
        list.add(record_to_json(event));
    }
    return Json::object({{"expect", expect}, {"set", set}, {"events", list}}).dump(JsonStyle::canonical);
}

} // namespace pgbalancer
