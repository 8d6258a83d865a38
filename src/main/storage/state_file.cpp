#include "main/storage/state_file.h"

#include "common/log.h"
#include "common/text.h"
#include "main/nodes/node_findings.h"
#include "shm/node_report.h"

#include <algorithm>
#include <fmt/core.h>

namespace pgbalancer {

namespace {

constexpr std::chrono::milliseconds kSaveDelay{200};

int index_of(const Config &config, NodeNumber number) {
    const auto found = std::ranges::find(config.backends, number, &BackendConfig::id); // no removed nodes at startup
    return found == config.backends.end() ? -1 : static_cast<int>(found - config.backends.begin());
}

template <class Record> auto with_indexes(const Config &config, const Record &saved) {
    return convert_nodes(saved, [&config](NodeNumber number) { return index_of(config, number); });
}

// Restores a saved schedule if it is valid and its nodes are still configured. Otherwise logs that it is skipped.
void restore_schedule(SharedState &shared, const Config &config, const SavedSchedule &saved) {
    const Schedule schedule = with_indexes(config, saved);
    const bool known = schedule.kind == OperationKind::switchover || schedule.kind == OperationKind::restart;
    if (schedule.id != 0 && known && schedule.node >= 0 && (!names_node(saved.candidate) || schedule.candidate >= 0)) {
        shared.publish_schedule(schedule);
        return;
    }
    const std::string text = fmt::format("skipped: schedule {}: one of its nodes is no longer configured", schedule.id);
    log_at(LogLevel::warning, "{}", text);
    shared.append_event(new_event(EventType::schedule, text));
}

// Takes the result of reading the file. A missing file is the state of a first start.
Result<SavedState> state_in(const Result<std::optional<std::string>> &file) {
    if (!file) {
        const std::string &message = file.error().message;
        return Error{message.substr(message.rfind(": ") + 2)}; // the reason, without the path
    }
    return *file ? read_state(**file) : SavedState{};
}

std::string advice_for(const std::string &path, const Error &why) {
    return fmt::format("could not read the saved state \"{}\": {}. Put a sound copy in its place, or start every "
                       "server and move the file away. Then restart pgbalancer. Until then, nothing is saved, "
                       "no failover or other operation starts, and writes wait unless every server has answered",
                       path, why.message);
}

} // namespace

// ---- Reading ----

std::string state_file_advice(const std::string &work_dir) {
    const std::string path = state_file_path(work_dir);
    const Result<SavedState> state = work_dir.empty() ? SavedState{} : state_in(read_file_text(path));
    return state ? "" : advice_for(path, state.error());
}

SavedNodes restore_state(const StoredFiles &files, SharedState &shared, const Config &config) {
    const std::string path = state_file_path(config.work_dir);
    Result<SavedState> state = config.work_dir.empty() ? SavedState{} : state_in(files.read(path));
    if (!state) {
        log_at(LogLevel::error, "{}", advice_for(path, state.error()));
        FixedText<96> why;
        why.set(state.error().message);
        shared.supervision().unreadable_state.write(why);
        return {.nodes = {}, .is_lost = true};
    }
    shared.note_maintenance(state->maintenance_since_us);
    for (const SavedEvent &event : state->events) {
        shared.restore_event(with_indexes(config, event));
    }
    for (const SavedOperation &saved : state->operations) {
        Operation operation = with_indexes(config, saved);
        if (operation.state == OperationState::running) {
            operation.state = OperationState::failed;
            operation.message.set("pgbalancer stopped before the operation finished");
        }
        if (operation.id != 0) {
            shared.publish_operation(operation);
        }
    }
    for (const SavedSchedule &schedule : state->schedules) {
        restore_schedule(shared, config, schedule);
    }
    return std::move(state->nodes);
}

// ---- Saving ----

SavedState StateFile::present_state() const {
    SavedState state{.nodes = nodes_.saved_nodes(),
                     .events = {},
                     .operations = {},
                     .maintenance_since_us = shared_.maintenance_since_us(),
                     .schedules = {}};
    state.nodes.history = nodes_.latest_history();
    state.nodes.has_slots = nodes_.has_slots();
    for (SavedNode &node : state.nodes.nodes) {
        const int index = nodes_.find_id(node.id);
        node.cascades = cascades(nodes_.cluster(), index);
        node.former_primary = nodes_.cluster().at(index).published.former_primary;
        node.left_behind_at = nodes_.id(nodes_.left_behind_at(index));
    }
    const auto number_at = [this](int index) { return id_of_node(shared_, index); };
    for (const Schedule &schedule : shared_.schedules()) {
        state.schedules.push_back(convert_nodes(schedule, number_at));
    }
    shared_.for_each_event([&](const Event &event) { state.events.push_back(convert_nodes(event, number_at)); });
    shared_.for_each_operation(
        [&](const Operation &operation) { state.operations.push_back(convert_nodes(operation, number_at)); });
    return state;
}

void StateFile::save() {
    timer_.disarm();
    saved_event_ = shared_.last_event();
    saved_epoch_ = nodes_.cluster().epoch;
    saved_operation_ = shared_.last_operation();
    if (work_dir_.empty() || !shared_.state_file_problem().empty()) {
        return;
    }
    if (std::string text = write_state(present_state()); text != saved_) {
        saved_ = text;
        files_.replace(state_file_path(work_dir_), std::move(text));
    }
}

void StateFile::save_soon() {
    if (!timer_.pending()) {
        timer_.arm<&StateFile::save>(loop_, kSaveDelay, this);
    }
}

void StateFile::after_turn() {
    const Urgency urgency = nodes_.take_urgency();
    if (urgency == Urgency::now || shared_.last_operation() != saved_operation_) {
        save();
    } else if (urgency == Urgency::soon || shared_.last_event() != saved_event_ ||
               nodes_.cluster().epoch != saved_epoch_) {
        save_soon();
    }
}

void StateFile::tick() {
    if (!work_dir_.empty() && shared_.storage_error().empty() && !files_.has_room(work_dir_, saved_.size())) {
        saved_.clear(); // only a write gives the reason
        save();
    }
}

} // namespace pgbalancer
