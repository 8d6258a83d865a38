#include "child/server/connection_state.h"

#include <algorithm>

namespace pgbalancer {

bool ConnectionSettings::set(ParameterSetRef settings) {
    now_ = std::move(settings);
    bool differs = false;
    for (const auto &entry : now_->entries()) {
        differs = note_custom(entry.name) || differs;
    }
    return differs;
}

bool ConnectionSettings::note_custom(const std::string &name) {
    const bool leaves_trace =
        name.contains('.') || std::ranges::contains(login_settings_, name, &ParameterSet::Entry::name);
    if (!leaves_trace || std::ranges::contains(custom_, name)) {
        return false;
    }
    custom_.push_back(name);
    return true;
}

ParameterSet::Entries ConnectionSettings::settings_of_session(ParameterSet::Entries found, const ParameterSet &at_start,
                                                              const std::vector<std::string> &asked) const {
    for (const ParameterSet::Entry &at_login : login_settings_) {
        const auto is_it = [&at_login](const ParameterSet::Entry &entry) { return entry.name == at_login.name; };
        const auto now = std::ranges::find_if(found, is_it);
        if (now == found.end()) {
            if (at_start.find(at_login.name) == nullptr) { // otherwise RESET restores the client's startup value
                found.push_back({at_login.name, reset_statement(at_login.name)});
            }
        } else if (now->value == at_login.value && now_->find(at_login.name) == nullptr) {
            std::erase_if(found, is_it);
        }
    }
    for (size_t i = trusted_settings_; i < asked.size(); i++) {
        if (!std::ranges::contains(custom_, asked[i])) {
            std::erase_if(found, [&](const ParameterSet::Entry &entry) { return entry.name == asked[i]; });
        }
    }
    return found;
}

bool ConnectionSettings::fits(const Needs &needs) const {
    const auto temp_buffers = [](const ParameterSetRef &settings) { // equal texts have one address
        return settings->find("temp_buffers");
    };
    return (startup_settings_ == needs.startup || startup_settings_ == needs.at_start) &&
           !(has_temp_schema_ && (needs.no_temp_schema || temp_buffers(now_) != temp_buffers(needs.now))) &&
           std::ranges::all_of(custom_, [&](const auto &name) {
               return needs.now->find(name) != nullptr ||
                      ((needs.accepts_empty_custom || std::ranges::count(needs.harmless_leftovers, name) != 0) &&
                       !std::ranges::contains(login_settings_, name, &ParameterSet::Entry::name));
           });
}

const std::string *ConnectionSettings::digest() const {
    const auto at = std::ranges::find(digests_, now_, &decltype(digests_)::value_type::first);
    return at == digests_.end() ? nullptr : &at->second;
}

void ConnectionSettings::note_digest(std::string digest) {
    std::erase_if(digests_, [this](const auto &known) { return known.first == now_; });
    if (digests_.size() == kMaxDigests) {
        digests_.erase(digests_.begin());
    }
    digests_.emplace_back(now_, std::move(digest));
}

void ConnectionSettings::carry(StateArchive &archive) {
    carry_parameters(archive, 1, now_);
    carry_parameters(archive, 2, startup_settings_);
    carry_parameters(archive, 3, reported_);
    carry_parameters(archive, 4, reported_first_);
    archive.field(5, custom_);
    carry_parameters(archive, 6, login_settings_);
    archive.field(7, has_temp_schema_);
    if (archive.value(8, distrusts_settings()) && archive.is_restoring()) {
        distrust_settings_after(0); // the database's custom settings may be in another order now
    }
}

void SequenceState::carry(StateArchive &archive, const SequenceUser &session) {
    const bool has_values = archive.value(1, any());
    const bool are_own = archive.value(2, any() && holds_latest_of(session));
    if (archive.is_restoring() && has_values) {
        are_own ? note_sequence_use(session) : disown();
    }
    if (are_own) {
        archive.choice(3, restored_, {SequenceReads::nothing, SequenceReads::last, SequenceReads::any});
        archive.field(4, has_all_values_);
    }
    archive.field(5, has_temporary_);
    if (archive.value(6, written_by_another(session.identity)) && archive.is_restoring()) {
        note_writer(kSeveral);
    }
}

} // namespace pgbalancer
