#include "health/defaults_policy.h"

#include <fmt/core.h>
#include <functional>

namespace pgbalancer {

std::vector<ChangedDefaults> changed_defaults(const DefaultsByName &before, const DefaultsByName &now) {
    std::vector<ChangedDefaults> changed;
    for (const auto &[name, defaults] : now) {
        const auto known = before.find(name);
        if (known == before.end()) {
            // A new database without settings is no change, because its first connections have the right defaults.
            if (defaults.digest != 0) {
                changed.push_back({.name = name, .is_new = true});
            }
        } else if (known->second.role != defaults.role || known->second.digest != defaults.digest ||
                   known->second.database != defaults.database) {
            const uint32_t former = known->second.role;
            changed.push_back({.name = name, .other_role = former != 0 && former != defaults.role});
        }
    }
    for (const auto &[name, defaults] : before) {
        if (!now.contains(name)) {
            changed.push_back({.name = name});
        }
    }
    return changed;
}

bool have_memberships_changed(const DefaultsByName &before, const DefaultsByName &now) {
    const auto of = [](const DefaultsByName &all) {
        const auto everybody = all.find(std::string());
        return everybody == all.end() ? 0 : everybody->second.memberships;
    };
    return of(before) != of(now);
}

uint64_t digest_of(const DefaultsByName &defaults) {
    uint64_t sum = 0; // a sum, so that the order of the entries does not matter
    for (const auto &[name, of_name] : defaults) {
        const std::string one = fmt::format("{}{}{} {} {} {}", name, '\0', of_name.role, of_name.digest,
                                            of_name.database, of_name.memberships);
        sum += std::hash<std::string>{}(one);
    }
    return sum | 1;
}

} // namespace pgbalancer
