// client_table.cpp: the functions of SharedState that search the clients of all workers (client_layout.h).
#include "common/clock.h"
#include "shm/shared_state.h"

#include <algorithm>

namespace pgbalancer {

// Visits every logged-in client, except those that are being handed over between workers.
template <class Visit> void SharedState::for_each_client(Visit visit) const {
    for (int i = 0; i < worker_count(); i++) {
        const uint32_t used =
            std::min(worker(i).sessions_high_water.load(std::memory_order_acquire), sizes_.sessions_per_worker);
        const std::atomic<uint64_t> *keys = cancel_keys(i);
        for (uint32_t session = 0; session < used; session++) {
            const uint64_t key = keys[session].load(std::memory_order_acquire);
            const ClientShm &entry = client(i, session);
            ClientInfo info;
            // The key is read twice: another client may take the slot in between.
            if (key != 0 && entry.info.read(info) && keys[session].load(std::memory_order_acquire) == key) {
                visit(FoundClient{.cancel_key = key, .info = info}, entry.active_us.load(std::memory_order_relaxed));
            }
        }
    }
}

std::optional<SharedState::FoundClient> SharedState::find_client(uint32_t pid) const {
    std::optional<FoundClient> found;
    bool several = false;
    for_each_client([&](const FoundClient &client, int64_t) {
        if (client.cancel_key >> 32 == pid) {
            several = several || (found && found->cancel_key != client.cancel_key);
            found = client;
        }
    });
    return several ? std::nullopt : found;
}

uint32_t SharedState::count_clients(std::string_view database, uint64_t own_key) const {
    const uint64_t wanted = name_key(database);
    const int64_t terminated_us = termination_us(database).load(std::memory_order_relaxed);
    uint32_t count = 0;
    for_each_client([&](const FoundClient &client, int64_t active_us) {
        count += client.info.database == wanted && client.cancel_key != own_key && active_us > terminated_us ? 1 : 0;
    });
    return count;
}

std::vector<uint64_t> SharedState::cancel_keys_in(std::string_view database) const {
    const uint64_t wanted = name_key(database);
    std::vector<uint64_t> keys;
    for_each_client([&](const FoundClient &client, int64_t) {
        if (client.info.database == wanted) {
            keys.push_back(client.cancel_key);
        }
    });
    return keys;
}

void SharedState::note_termination(std::string_view database) const {
    termination_us(database).store(monotonic_now_us(), std::memory_order_relaxed);
}

std::atomic<int64_t> &SharedState::termination_us(std::string_view database) const {
    TerminationsShm &times = *table<TerminationsShm>(layout_.terminations);
    return times[name_key(database) % times.size()];
}

} // namespace pgbalancer
