#include "child/login/fetched_secrets.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

std::string key_of_user(std::string_view database, std::string_view user) {
    std::string key(database);
    key += '\0';
    key += user;
    return key;
}

} // namespace

const FetchedSecrets::Entry *FetchedSecrets::find_entry(std::string_view database, std::string_view user) const {
    const auto found = entries_.find(key_of_user(database, user));
    return found == entries_.end() ? nullptr : &found->second;
}

FetchedSecrets::Entry &FetchedSecrets::entry(std::string_view database, std::string_view user) {
    const auto place = entries_.try_emplace(key_of_user(database, user));
    Entry &entry = place.first->second;
    if (place.second && ++strangers_ > kStrangers) {
        std::erase_if(entries_, [&entry](const auto &known) { return !known.second.last && &known.second != &entry; });
        strangers_ = 1;
    }
    return entry;
}

const FetchedSecret *FetchedSecrets::under_storm(std::string_view database, std::string_view user,
                                                 int64_t now_ms) const {
    const Entry *known = find_entry(database, user);
    const bool storm =
        known != nullptr && known->paid_until_ms - now_ms >= kBurst && now_ms - known->answered_ms < kBurst;
    return storm ? &known->answer : nullptr;
}

const FetchedSecret &FetchedSecrets::take(std::string_view database, std::string_view user, const FetchedSecret &answer,
                                          int64_t now_ms) {
    Entry &known = entry(database, user);
    known.answer = answer;
    known.answered_ms = now_ms;
    known.paid_until_ms = std::max(known.paid_until_ms, now_ms) + kPace;
    if (answer.secret) {
        known.last = answer.secret;
        last_was_md5_ = std::holds_alternative<Md5Secret>(*answer.secret);
    }
    known.answer.hashes_are_md5 = last_was_md5_;
    return known.answer;
}

const Secret *FetchedSecrets::find(std::string_view database, std::string_view user) const {
    const Entry *known = find_entry(database, user);
    return known != nullptr && known->last ? &*known->last : nullptr;
}

void FetchedSecrets::learn(std::string_view database, std::string_view user, Secret secret) {
    entry(database, user).last = std::move(secret);
}

void FetchedSecrets::forget(std::string_view database, std::string_view user) {
    entries_.erase(key_of_user(database, user));
}

void FetchedSecrets::ask_again() {
    for (auto &[name, known] : entries_) {
        known.paid_until_ms = 0;
    }
}

} // namespace pgbalancer
