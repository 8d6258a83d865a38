#include "common/rights.h"

#include "common/system_error.h"

#include <cap-ng.h>
#include <initializer_list>
#include <sys/prctl.h>

namespace pgbalancer {

namespace {

constexpr auto kProcess = static_cast<capng_type_t>(CAPNG_EFFECTIVE | CAPNG_PERMITTED);
constexpr auto kHandedDown = static_cast<capng_type_t>(CAPNG_EFFECTIVE | CAPNG_PERMITTED | CAPNG_INHERITABLE);
constexpr std::initializer_list<unsigned> kNetwork = {CAP_NET_ADMIN, CAP_NET_RAW};

void change(capng_act_t action, capng_type_t sets, std::initializer_list<unsigned> rights) {
    for (const unsigned right : rights) {
        capng_update(action, sets, right);
    }
}

// If the change is refused, for example by a container's filter, the rights stay as they were. An operation that lacks
// a right reports that itself.
void apply(capng_select_t sets) { [[maybe_unused]] const int refused = capng_apply(sets); }

// Dropping a right also removes it from the ambient set.
void give_up(std::initializer_list<unsigned> rights) {
    if (capng_get_caps_process() == 0) {
        change(CAPNG_DROP, kHandedDown, rights);
        apply(CAPNG_SELECT_CAPS);
    }
}

bool is_permitted(unsigned right) { return capng_have_capability(CAPNG_PERMITTED, right) != 0; }

} // namespace

bool may_set_addresses() {
    return capng_get_caps_process() == 0 && capng_have_capability(CAPNG_EFFECTIVE, CAP_NET_ADMIN) != 0;
}

void give_up_network_rights() { give_up(kNetwork); }

void give_up_file_rights() {
    if (geteuid() != 0) {
        give_up({CAP_DAC_READ_SEARCH, CAP_NET_BIND_SERVICE});
    }
}

Status become_account(uid_t user, gid_t group, bool network) {
    if (capng_get_caps_process() != 0) {
        return system_error("could not read the capabilities of this process");
    }
    // In a container, root may lack some capabilities.
    const bool reads = is_permitted(CAP_DAC_READ_SEARCH);
    const bool binds = is_permitted(CAP_NET_BIND_SERVICE);
    network = network && is_permitted(CAP_NET_ADMIN) && is_permitted(CAP_NET_RAW);
    capng_clear(CAPNG_SELECT_CAPS);
    if (reads) {
        capng_update(CAPNG_ADD, CAPNG_PERMITTED, CAP_DAC_READ_SEARCH);
    }
    if (binds) {
        capng_update(CAPNG_ADD, kProcess, CAP_NET_BIND_SERVICE);
    }
    if (network) {
        change(CAPNG_ADD, kHandedDown, kNetwork);
    }
    if (capng_change_id(static_cast<int>(user), static_cast<int>(group), CAPNG_INIT_SUPP_GRP) != 0) {
        return system_error("could not switch to another account");
    }
    if (network && capng_get_caps_process() == 0) {
        change(CAPNG_ADD, CAPNG_AMBIENT, kNetwork);
        apply(CAPNG_SELECT_AMBIENT);
    }
    // Allow core files again, as for any process that this account starts.
    prctl(PR_SET_DUMPABLE, 1);
    return Ok{};
}

ReadingRight::ReadingRight() {
    if (geteuid() != 0 && capng_get_caps_process() == 0 && is_permitted(CAP_DAC_READ_SEARCH)) {
        capng_update(CAPNG_ADD, CAPNG_EFFECTIVE, CAP_DAC_READ_SEARCH);
        held_ = capng_apply(CAPNG_SELECT_CAPS) == 0;
    }
}

ReadingRight::~ReadingRight() {
    if (held_ && capng_get_caps_process() == 0) {
        capng_update(CAPNG_DROP, CAPNG_EFFECTIVE, CAP_DAC_READ_SEARCH);
        apply(CAPNG_SELECT_CAPS);
    }
}

} // namespace pgbalancer
