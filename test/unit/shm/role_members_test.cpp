// Who is a member of which role, from the process that knows it to those that ask.
#include "shm/catalog_layout.h"

#include <memory>
#include <string>

#include "unit/test.h"

using namespace pgbalancer;

TEST(members_are_told) {
    const auto shared = std::make_unique<RoleMembersShm>();
    RoleMembers read;
    uint64_t version = 0;
    const bool before = shared->read(read, version);
    RoleMembers written;
    written.add("ann", "staff");
    written.add("ab", "c");
    written.sort();
    const bool fits = shared->write(written);
    const bool told = shared->read(read, version);
    assert_false(before);
    assert_true(fits);
    assert_true(told);
    assert_true(version == shared->version() && version != 0);
    assert_true(read.has("ann", "staff"));
    assert_false(read.has("joe", "staff"));
    assert_false(read.has("staff", "ann"));
    assert_false(read.has("a", "bc"));
}

TEST(memberships_are_followed_through_other_roles) {
    RoleMembers members;
    for (const char *role : {"ann", "team", "staff", "guests"}) {
        members.add(role, role);
    }
    members.add("ann", "team");
    members.add("team", "staff");
    members.add("guests", "staff");
    members.sort();
    assert_true(members.has("ann", "ann"));
    assert_true(members.has("ann", "staff"));
    assert_false(members.has("ann", "guests"));
    assert_false(members.has("staff", "team"));
    assert_false(members.has("nobody", "nobody"));
}

// Half of them would let in whom the other half refuses.
TEST(too_many_are_none) {
    const auto shared = std::make_unique<RoleMembersShm>();
    RoleMembers members;
    for (size_t i = 0; i < RoleMembersShm::kMost; i++) {
        members.add("ann", "staff");
    }
    uint64_t version = 0;
    RoleMembers read;
    const bool most = shared->write(members) && shared->read(read, version) && read.has("ann", "staff");
    members.add("one", "more");
    const bool more = shared->write(members);
    const bool told = shared->read(read, version);
    assert_true(most);
    assert_false(more);
    assert_true(told && read.too_many() && shared->too_many());
    assert_false(read.has("ann", "staff"));
}
