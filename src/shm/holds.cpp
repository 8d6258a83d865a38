// holds.cpp: the functions of SharedState that set a hold, and find out whether the workers comply. See HoldReason.
#include "common/clock.h"
#include "shm/shared_state.h"

#include <algorithm>
#include <boost/interprocess/sync/scoped_lock.hpp>

namespace pgbalancer {

namespace {

// Returns the slot with this key, or else a free one. Returns null if the table is full.
HoldsShm::OfDatabase *find_hold(HoldsShm &holds, uint64_t key) {
    const auto entries = std::span(holds.databases).first(std::min<size_t>(holds.used + 1, holds.databases.size()));
    auto found = std::ranges::find_if(entries, [key](const auto &entry) { return entry.key == key; });
    if (found == entries.end()) {
        found = std::ranges::find_if(entries, [](const auto &entry) { return entry.reasons == 0; });
    }
    return found == entries.end() ? nullptr : &*found;
}

} // namespace

uint64_t SharedState::hold(std::string_view database) const {
    if (database.empty()) {
        return holds().of_all;
    }
    const uint64_t key = name_key(database);
    const auto *entry = find_hold(holds(), key);
    return entry != nullptr && entry->key == key ? entry->reasons.load() : 0;
}

bool SharedState::set_hold(uint64_t reasons, bool on, std::string_view database) {
    assert_invariant(database.empty() || (reasons & kNodeHolds) == 0);
    const auto changed = [&](uint64_t before) { return on ? before | reasons : before & ~reasons; };
    if (!database.empty()) {
        const boost::interprocess::scoped_lock<RobustMutexShm> lock(segment().mutex);
        auto *entry = find_hold(holds(), name_key(database));
        if (entry == nullptr) {
            return !on;
        }
        holds().used += entry == holds().databases.data() + holds().used ? 1 : 0;
        entry->key = name_key(database);
        entry->reasons = changed(entry->reasons);
    } else if ((reasons & kNodeHolds) != 0) {
        std::atomic<int64_t> &since_us = supervision().held_monotonic_us;
        const bool is_held = (changed(hold()) & kNodeHolds & ~uint64_t{kHoldSleep}) != 0;
        since_us = !is_held ? 0 : since_us != 0 ? since_us.load() : monotonic_now_us();
        if ((hold() & kHoldsToStop) == 0 && (changed(hold()) & kHoldsToStop) != 0) {
            holds().passes |= HoldsShm::kAllowsPasses;
        }
    }
    uint64_t all = hold();
    while (!holds().of_all.compare_exchange_weak(all, (database.empty() ? changed(all) : all) + HoldsShm::kOneChange)) {
    }
    note_change();
    return true;
}

std::vector<std::pair<uint64_t, uint64_t>> SharedState::console_holds() const {
    std::vector<std::pair<uint64_t, uint64_t>> found{{kAllNames, hold() & (kConsoleHolds | kHoldDisable)}};
    for (const HoldsShm::OfDatabase &entry : std::span(holds().databases).first(holds().used)) {
        found.emplace_back(entry.key, entry.reasons);
    }
    std::erase_if(found, [](const auto &each) { return each.second == 0; });
    return found;
}

void SharedState::restore_console_hold(uint64_t key, uint64_t reasons) {
    if (key != kAllNames && holds().used < holds().databases.size()) {
        HoldsShm::OfDatabase &entry = holds().databases[holds().used++];
        entry.key = key;
        entry.reasons = reasons;
    }
    set_hold(key == kAllNames ? reasons : 0, true);
}

int64_t SharedState::lasting_hold_us() const {
    const int64_t since_us = supervision().held_monotonic_us;
    const int64_t now_us = monotonic_now_us();
    return hold_lasts(since_us, now_us) ? now_us - since_us : 0;
}

bool SharedState::workers_held(uint64_t reasons, std::string_view database) const {
    const bool ends_passes = (hold() & reasons & kHoldsToStop) != 0;
    uint64_t passes = holds().passes;
    for (int i = 0; i < worker_count(); i++) {
        if (worker(i).state != static_cast<uint32_t>(WorkerState::empty) && worker(i).held != hold()) {
            return false;
        }
        for (int slot = 0; slot < static_cast<int>(used_slots(i)); slot++) {
            const ConnectionSlotShm &server = connection(i, slot);
            if ((server.delayed_holds & reasons) != 0 &&
                (database.empty() || server.held_database == name_key(database))) {
                return false;
            }
        }
    }
    // A session may have passed in a worker that was examined before.
    return !ends_passes || holds().passes.compare_exchange_strong(passes, passes & ~HoldsShm::kAllowsPasses);
}

} // namespace pgbalancer
