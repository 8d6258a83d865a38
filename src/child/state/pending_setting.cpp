#include "child/state/pending_setting.h"

#include "child/state/setting_names.h"

namespace pgbalancer {

bool tells_what_it_sets(const Classification &what, uint32_t effects, std::string_view text, bool has_role) {
    constexpr size_t kLongest = 1024; // a longer statement is not stored
    // A probe is needed to set a role, or to change another setting while a role is set. See probe_query().
    const bool plain = what.kind == StatementKind::set     ? !has_role && (effects & kSetsRole) == 0
                       : what.kind == StatementKind::reset ? !has_role || what.name == "role"
                                                           : false;
    return plain && !what.name.empty() && text.size() <= kLongest && (effects & kPinSetting) == 0 &&
           means_the_same_anywhere(what, text);
}

} // namespace pgbalancer
