#include "ipc/survey.h"

#include "common/text.h"

#include <algorithm>
#include <cstring>

namespace pgbalancer {

namespace {

constexpr int64_t kSurveyTimeoutMs = 2000;

// Reads what seal_records() has written. Returns nullopt if the memfd cannot be read, or a record is invalid.
std::optional<std::vector<ListedConnection>> read_records(const UniqueFd &fd) {
    const auto bytes = read_sealed_text(fd);
    if (!bytes) {
        return std::nullopt;
    }
    std::vector<ListedConnection> records;
    for (std::string_view rest = *bytes; rest.size() >= sizeof(ConnectionRecord);) {
        ConnectionRecord record;
        memcpy(&record, rest.data(), sizeof record);
        if (record.activity > ConnectionRecord::Activity::pinned) {
            return std::nullopt;
        }
        rest.remove_prefix(sizeof record);
        records.push_back({record, std::string(take_until(rest, '\0'))});
    }
    return records;
}

} // namespace

Result<UniqueFd> seal_records(const std::vector<ListedConnection> &records) {
    std::string bytes;
    for (const ListedConnection &listed : records) {
        const ConnectionRecord record = listed; // NOLINT: the statement follows separately
        bytes.append(reinterpret_cast<const char *>(&record), sizeof record);
        bytes.append(listed.statement.c_str()).push_back('\0');
    }
    return seal_text(bytes);
}

uint32_t running_generation(const SharedState &shared, int worker) {
    const WorkerShm &state = shared.worker(worker);
    return state.state == static_cast<uint32_t>(WorkerState::empty) ? 0 : state.generation.load();
}

void Surveys::ask(SurveyMessage message, int64_t now_ms, const Send &send) {
    OpenSurvey &survey = open_[message.tag];
    message.deadline_ms = survey.deadline_ms = now_ms + kSurveyTimeoutMs;
    for (message.answerer = 0; message.answerer < shared_.worker_count(); message.answerer++) {
        message.answerer_generation = running_generation(shared_, message.answerer);
        if (message.answerer_generation == 0) {
            continue;
        }
        if (send(message)) {
            survey.awaited[message.answerer] = message.answerer_generation;
        } else {
            survey.result.silent_workers.push_back(message.answerer);
        }
    }
}

void Surveys::add_answer(const SurveyMessage &answer, const UniqueFd &fd) {
    if (auto records = fd ? read_records(fd) : std::vector<ListedConnection>()) {
        add_answer(answer, std::move(*records));
    }
}

void Surveys::add_answer(const SurveyMessage &answer, std::vector<ListedConnection> records) {
    const auto found = open_.find(answer.tag);
    if (found == open_.end() || !found->second.awaited.contains(answer.answerer)) {
        return;
    }
    OpenSurvey &survey = found->second;
    survey.result.count += answer.count;
    std::ranges::move(records, std::back_inserter(survey.result.records));
    // A worker stays awaited if a part of its answer was lost, for lack of a file descriptor.
    if ((survey.received[answer.answerer] += records.size()) == answer.records && answer.is_complete) {
        survey.awaited.erase(answer.answerer);
    }
}

std::optional<SurveyResult> Surveys::take_result(uint64_t tag, int64_t now_ms) {
    OpenSurvey &survey = open_[tag];
    std::erase_if(survey.awaited,
                  [this](const auto &entry) { return running_generation(shared_, entry.first) != entry.second; });
    if (!survey.awaited.empty() && now_ms < survey.deadline_ms) {
        return std::nullopt;
    }
    for (const auto &[worker, generation] : survey.awaited) {
        survey.result.silent_workers.push_back(worker);
    }
    std::vector<ListedConnection> &records = survey.result.records;
    std::ranges::sort(records, {}, &ListedConnection::number);
    // A client that has just moved may be reported by both workers.
    const auto is_same = [](const ListedConnection &a, const ListedConnection &b) { return a.number == b.number; };
    records.erase(std::unique(records.begin(), records.end(), is_same), records.end());
    return std::move(open_.extract(tag).mapped().result);
}

void Surveys::forget_abandoned(int64_t now_ms) {
    std::erase_if(open_, [now_ms](const auto &entry) { return now_ms > entry.second.deadline_ms + 60000; });
}

} // namespace pgbalancer
