// role_members.h: who is a member of which role, as the primary has it.
//
// Written by the health process, for pool_hba's +role and samerole. Only direct memberships are kept, as hashes of the
// two names: one entry for each role and one for each GRANT. Indirect memberships, of which there can be many times as
// many, are followed when a rule asks.
#pragma once

#include <atomic>
#include <compare>
#include <cstddef>
#include <cstdint>
#include <string_view>
#include <vector>

namespace pgbalancer {

class RoleMembers {
  public:
    // A direct membership. Each role that exists is added as a member of itself.
    void add(std::string_view member, std::string_view role);
    // Before anything is asked.
    void sort();

    // Directly or through other roles. As in pg_hba.conf, a superuser is a member only of the roles granted to it.
    bool has(std::string_view member, std::string_view role) const;
    // The memberships did not fit into shared memory, so has() knows none of them.
    bool too_many() const { return too_many_; }

  private:
    friend class RoleMembersShm;
    struct Grant {
        uint64_t member;
        uint64_t role;
        std::strong_ordering operator<=>(const Grant &) const = default;
    };

    std::vector<Grant> grants_;
    bool too_many_ = false;
};

class RoleMembersShm {
  public:
    static constexpr size_t kMost = 1'000'000; // roles and direct memberships together

    // Leaves the entries as they are: pages that are never written take no memory.
    RoleMembersShm() : version_(0), count_(0) {}

    // Health process only. False: there are too many, which is all that readers learn from now on.
    bool write(const RoleMembers &members);

    // Any process. 0: nothing has ever been known; another number: something may have changed.
    uint64_t version() const { return version_.load(std::memory_order_acquire); }
    bool too_many() const { return count_.load(std::memory_order_relaxed) == kTooMany; }
    // False: nothing is known, or it is being written.
    [[nodiscard]] bool read(RoleMembers &members, uint64_t &version) const;

  private:
    static constexpr uint32_t kTooMany = UINT32_MAX;

    std::atomic<uint64_t> version_; // odd while it is written, as in seqlock.h
    std::atomic<uint32_t> count_;
    mutable RoleMembers::Grant grants_[kMost]; // read and written through std::atomic_ref
};

// For the log, the health report and clients that are refused.
inline constexpr const char *kTooManyMembers =
    "the primary has more than 1000000 roles and role memberships, the limit for +role and samerole in pool_hba";

} // namespace pgbalancer
