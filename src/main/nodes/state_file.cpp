#include "main/nodes/state_file.h"

#include "common/clock.h"
#include "common/file_text.h"
#include "common/log.h"
#include "main/nodes/state_json.h"

#include <algorithm>
#include <sys/statvfs.h>
#include <unistd.h>

namespace pgbalancer {

namespace {

constexpr int kVersion = 1;

// ---- Node numbers and indexes ----

int place_of(const Config &config, int number) {
    const auto found = std::ranges::find(config.backends, number, &BackendConfig::id); // no removed nodes at startup
    return found == config.backends.end() ? -1 : static_cast<int>(found - config.backends.begin());
}

// Restores a saved schedule if it is valid and its nodes are still configured. Otherwise logs that it is skipped.
void restore_schedule(SharedState &shared, const Config &config, Schedule schedule) {
    const int number = schedule.node;
    const int candidate = std::exchange(schedule.candidate, place_of(config, schedule.candidate));
    schedule.node = place_of(config, number);
    const bool known = schedule.kind == OperationKind::switchover || schedule.kind == OperationKind::restart;
    if (schedule.id != 0 && known && schedule.node >= 0 && (candidate < 0 || schedule.candidate >= 0)) {
        shared.publish_schedule(schedule);
        return;
    }
    Event event;
    event.type = EventType::schedule;
    event.time_us = wall_now_us();
    event.text.set("skipped: schedule " + std::to_string(schedule.id) + ": one of its nodes is no longer configured");
    log_at(LogLevel::warning, "{}", event.text.bytes);
    shared.append_event(event);
}

int number_at(const SharedState &shared, int place) {
    NodeSnapshot node;
    return place >= 0 && place < shared.node_count() && shared.read_node(place, node) ? node.id : -1;
}

void map_state(JsonFields &fields, SavedState &state) {
    int version = kVersion;
    fields.number("version", version);
    map_fields(fields, state.nodes);
    fields.number("maintenance_since_us", state.maintenance_since_us);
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
    return fields.object().dump(JsonStyle::state_file) + "\n";
}

Result<SavedState> read_state(const std::string &text) {
    const auto root = parse_state_object(text);
    if (!root) {
        return root.error();
    }
    if (root->member("version").integer() != kVersion) {
        return Error{"the file was written by another version of pgbalancer"};
    }
    SavedState state;
    JsonFields fields(*root);
    map_state(fields, state);
    return state;
}

RememberedNodes StateFile::restore(SharedState &shared, const Config &config) const {
    const auto found = read_file_text(path_);
    auto state = found && *found ? read_state(**found) : Result(SavedState{});
    if (!found || !state) {
        log_at(LogLevel::warning, "could not read the saved state \"{}\"; starting without it: {}", path_,
               found ? state.error().message.c_str() : found.error().message.c_str());
        return {};
    }
    shared.note_maintenance(state->maintenance_since_us);
    for (Event &event : state->events) {
        event.node = place_of(config, event.node);
        event.old_primary = place_of(config, event.old_primary);
        shared.restore_event(event);
    }
    for (Operation &operation : state->operations) {
        operation.node = place_of(config, operation.node);
        operation.old_primary = place_of(config, operation.old_primary);
        if (operation.state == OperationState::running) {
            operation.state = OperationState::failed;
            operation.message.set("pgbalancer stopped before the operation finished");
        }
        if (operation.id != 0) {
            shared.publish_operation(operation);
        }
    }
    for (const Schedule &schedule : state->schedules) {
        restore_schedule(shared, config, schedule);
    }
    return std::move(state->nodes);
}

void StateFile::save(const NodeTable &nodes, const SharedState &shared) {
    SavedState state{.nodes = nodes.remember(),
                     .events = {},
                     .operations = {},
                     .maintenance_since_us = shared.maintenance_since_us(),
                     .schedules = shared.schedules()};
    for (Schedule &schedule : state.schedules) {
        schedule.node = number_at(shared, schedule.node);
        schedule.candidate = number_at(shared, schedule.candidate);
    }
    shared.for_each_event([&](Event event) {
        event.node = number_at(shared, event.node);
        event.old_primary = number_at(shared, event.old_primary);
        state.events.push_back(event);
    });
    shared.for_each_operation([&](Operation operation) {
        operation.node = number_at(shared, operation.node);
        operation.old_primary = number_at(shared, operation.old_primary);
        state.operations.push_back(operation);
    });
    std::string text = write_state(state);
    if (text == written_) {
        return;
    }
    const Status stored = replace_file(path_, text, 0600);
    written_ = stored ? std::move(text) : std::string();
    note(stored, shared);
}

void StateFile::note(const Status &stored, const SharedState &shared) {
    FixedText<64> error;
    if (!stored) {
        const std::string &message = stored.error().message;
        error.set(std::string_view(message).substr(message.rfind(": ") + 2)); // no path: any REST client sees it
    }
    shared.supervision().storage_error.write(error);
    const bool was_failing = std::exchange(failing_, !stored);
    if (failing_ && !was_failing) {
        log_at(LogLevel::error, "could not save the state, so changes would be lost if pgbalancer restarts: {}",
               stored.error().message);
    } else if (was_failing && !failing_) {
        log_at(LogLevel::notice, "the state is being saved in \"{}\" again", path_);
    }
}

void StateFile::check(const NodeTable &nodes, const SharedState &shared) {
    if (failing_ || !looks_writable()) {
        written_.clear();
        save(nodes, shared);
    }
}

bool StateFile::looks_writable() const {
    const std::string directory = path_.substr(0, path_.rfind('/') + 1);
    struct statvfs disk {};
    if (access(directory.c_str(), W_OK | X_OK) != 0 || statvfs(directory.c_str(), &disk) != 0) {
        return false;
    }
    // A file system without a limit on blocks or on files reports 0 for their number.
    const bool has_room = disk.f_blocks == 0 || uint64_t{disk.f_bavail} * disk.f_frsize > written_.size();
    return has_room && (disk.f_files == 0 || disk.f_favail > 0);
}

} // namespace pgbalancer
