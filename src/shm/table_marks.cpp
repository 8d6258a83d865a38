#include "shm/table_marks.h"

#include "shm/shared_state.h"

#include <algorithm>
#include <map>
#include <utility>

namespace pgbalancer {

bool NamedCountsShm::count(TableKey key) {
    for (size_t entry = first_entry(key); entry < first_entry(key) + kWays; entry++) {
        if (keys_[entry] == key && counts_[entry].load(std::memory_order_relaxed) > 0) {
            bump(counts_[entry]);
            return true;
        }
    }
    return false;
}

void NamedCountsShm::add(TableKey key, std::string_view database, std::string_view name) {
    size_t fewest = first_entry(key);
    for (size_t entry = fewest + 1; entry < first_entry(key) + kWays; entry++) {
        if (counts_[entry].load(std::memory_order_relaxed) < counts_[fewest].load(std::memory_order_relaxed)) {
            fewest = entry;
        }
    }
    Names names;
    names.database.set(database);
    names.name.set(name);
    keys_[fewest] = key;
    counts_[fewest].store(1, std::memory_order_relaxed);
    names_[fewest].write(names);
}

bool NamedCountsShm::read(size_t entry, NamedCount &count) const {
    Names names;
    if (!names_[entry].read(names)) {
        return false;
    }
    count = {.database = std::string(names.database.view()),
             .name = std::string(names.name.view()),
             .count = counts_[entry].load(std::memory_order_relaxed)};
    return true;
}

// Each millisecond of query time uses up kCatalogTimeShare milliseconds of the budget's clock. Queries may exceed the
// budget by kCatalogCreditMs of query time, so that the workers need not wait for each other after one migration.
bool SharedState::take_catalog_time(int64_t now_ms, int64_t query_ms) const {
    constexpr int64_t kCatalogTimeShare = 50;
    constexpr int64_t kCatalogCreditMs = 200;
    std::atomic<int64_t> &paid_ms = segment().catalog_paid_ms;
    int64_t before = paid_ms.load(std::memory_order_relaxed);
    do {
        if (before - now_ms > kCatalogCreditMs * kCatalogTimeShare) {
            return false;
        }
    } while (!paid_ms.compare_exchange_weak(before, std::max(before, now_ms) + query_ms * kCatalogTimeShare,
                                            std::memory_order_relaxed));
    return true;
}

std::vector<NamedCount> SharedState::counts(Counted what) const {
    std::map<std::pair<std::string, std::string>, uint64_t> sums;
    for (int worker = 0; worker < worker_count(); worker++) {
        for (size_t entry = 0; entry < NamedCountsShm::kEntries; entry++) {
            if (NamedCount found; counts_of(worker, what).read(entry, found)) {
                sums[{found.database, found.name}] += found.count;
            }
        }
    }
    std::vector<NamedCount> all;
    all.reserve(sums.size());
    for (const auto &[names, count] : sums) {
        all.push_back({.database = names.first, .name = names.second, .count = count});
    }
    std::ranges::stable_sort(all, std::greater(), &NamedCount::count);
    return all;
}

} // namespace pgbalancer
