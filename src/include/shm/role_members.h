// role_members.h: a copy of the primary's role memberships.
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
    // Adds a direct membership. The caller also adds each existing role as a member of itself.
    void add(std::string_view member, std::string_view role);
    // Call this after the last add() and before has().
    void sort();

    // Includes indirect memberships. As in pg_hba.conf, a superuser is a member only of the roles granted to it.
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

    // Does not initialize the entries, because pages that are never written take no memory.
    RoleMembersShm() : version_(0), count_(0) {}

    // For the health process only. Returns false if there are too many memberships; readers then see only too_many().
    bool write(const RoleMembers &members);

    // Returns 0 if nothing was ever written. A changed version means that the memberships may have changed.
    uint64_t version() const { return version_.load(std::memory_order_acquire); }
    bool too_many() const { return count_.load(std::memory_order_relaxed) == kTooMany; }
    // Returns false if nothing was ever written, or if a write is in progress.
    [[nodiscard]] bool read(RoleMembers &members, uint64_t &version) const;

  private:
    static constexpr uint32_t kTooMany = UINT32_MAX;

    std::atomic<uint64_t> version_; // odd during a write, as in seqlock.h
    std::atomic<uint32_t> count_;
    mutable RoleMembers::Grant grants_[kMost]; // read and written through std::atomic_ref
};

// The message for the log, the health report and refused clients when the memberships do not fit.
inline constexpr const char *kTooManyMembers =
    "the primary has more than 1000000 roles and role memberships, the limit for +role and samerole in pool_hba";

} // namespace pgbalancer
