#include "shm/role_members.h"

#include <algorithm>
#include <functional>
#include <span>
#include <unordered_set>

namespace pgbalancer {

namespace {

uint64_t role_key(std::string_view name) { return std::hash<std::string_view>{}(name); }

} // namespace

void RoleMembers::add(std::string_view member, std::string_view role) {
    grants_.push_back({.member = role_key(member), .role = role_key(role)});
}

void RoleMembers::sort() { std::ranges::sort(grants_); }

bool RoleMembers::has(std::string_view member, std::string_view role) const {
    const uint64_t wanted = role_key(role);
    std::vector<uint64_t> to_visit{role_key(member)};
    std::unordered_set<uint64_t> seen{to_visit.front()};
    while (!to_visit.empty()) {
        const std::span<const Grant> granted(std::ranges::lower_bound(grants_, to_visit.back(), {}, &Grant::member),
                                             std::ranges::upper_bound(grants_, to_visit.back(), {}, &Grant::member));
        to_visit.pop_back();
        if (std::ranges::binary_search(granted, wanted, {}, &Grant::role)) {
            return true;
        }
        for (const Grant &grant : granted) {
            if (seen.insert(grant.role).second) {
                to_visit.push_back(grant.role);
            }
        }
    }
    return false;
}

bool RoleMembersShm::write(const RoleMembers &members) {
    const bool fits = members.grants_.size() <= kMost;
    const uint64_t odd = version_.load(std::memory_order_relaxed) | 1;
    version_.store(odd, std::memory_order_relaxed);
    std::atomic_thread_fence(std::memory_order_release);
    count_.store(fits ? static_cast<uint32_t>(members.grants_.size()) : kTooMany, std::memory_order_relaxed);
    for (size_t i = 0; fits && i < members.grants_.size(); i++) {
        std::atomic_ref(grants_[i].member).store(members.grants_[i].member, std::memory_order_relaxed);
        std::atomic_ref(grants_[i].role).store(members.grants_[i].role, std::memory_order_relaxed);
    }
    version_.store(odd + 1, std::memory_order_release);
    return fits;
}

bool RoleMembersShm::read(RoleMembers &members, uint64_t &version) const {
    const uint64_t before = version_.load(std::memory_order_acquire);
    const uint32_t count = count_.load(std::memory_order_relaxed);
    if (before == 0 || (before & 1) != 0) {
        return false;
    }
    std::vector<RoleMembers::Grant> grants(count > kMost ? 0 : count);
    for (size_t i = 0; i < grants.size(); i++) {
        grants[i] = {.member = std::atomic_ref(grants_[i].member).load(std::memory_order_relaxed),
                     .role = std::atomic_ref(grants_[i].role).load(std::memory_order_relaxed)};
    }
    std::atomic_thread_fence(std::memory_order_acquire);
    if (version_.load(std::memory_order_relaxed) != before) {
        return false;
    }
    members.grants_ = std::move(grants);
    members.too_many_ = count > kMost;
    version = before;
    return true;
}

} // namespace pgbalancer
