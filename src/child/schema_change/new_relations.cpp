#include "child/schema_change/new_relations.h"

#include "child/session/serving_worker.h"

#include <algorithm>
#include <chrono>

namespace pgbalancer {

namespace {

constexpr int64_t kNewForMs = 10'000;
constexpr int64_t kScriptPauseMs = 200; // a person, or an application, pauses for longer
constexpr std::chrono::milliseconds kScriptCheckInterval{50};

} // namespace

bool NewRelations::are_all_new(const Session &session, const Classification &what) const {
    const auto script = std::ranges::find(scripts_, session.id(), &Script::session);
    const CatalogFacts &facts = session.database().facts;
    const auto is_new = [&](const std::string &name) {
        if (std::ranges::count(what.created, name) != 0) { // search_path may later lead to another of the same name
            return facts.loaded() && !facts.snapshot().has_relation(name);
        }
        return script != scripts_.end() && script->created_ms.contains(name);
    };
    return !what.linked.empty() && std::ranges::all_of(what.linked, is_new);
}

void NewRelations::note_ddl(Session &session, const Classification &what) {
    auto script = std::ranges::find(scripts_, session.id(), &Script::session);
    if (!are_all_new(session, what)) {
        for (const std::string &name : script != scripts_.end() ? what.linked : std::vector<std::string>()) {
            script->created_ms.erase(name);
        }
        return;
    }
    if (script == scripts_.end()) {
        script = scripts_.insert(scripts_.end(), {session.id()});
    }
    worker_ = &session.worker;
    for (const std::string &name : what.created) {
        script->created_ms[name] = worker_->now_ms();
    }
    if (!timer_.pending()) {
        timer_.arm<&NewRelations::on_timer>(worker_->loop(), kScriptCheckInterval, this);
    }
}

void NewRelations::on_timer() {
    const int64_t now_ms = worker_->now_ms();
    for (Script &script : scripts_) {
        std::erase_if(script.created_ms, [now_ms](const auto &entry) { return now_ms - entry.second >= kNewForMs; });
    }
    std::erase_if(scripts_, [&](const Script &script) {
        const Session *session = worker_->find(script.session);
        return session == nullptr || script.created_ms.empty() ||
               (session->server() == nullptr && !session->waiting() &&
                now_ms - session->activity_ms() >= kScriptPauseMs);
    });
    if (!scripts_.empty()) {
        timer_.arm<&NewRelations::on_timer>(worker_->loop(), kScriptCheckInterval, this);
    }
}

} // namespace pgbalancer
