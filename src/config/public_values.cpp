#include "config/public_values.h"

#include "config/parameters.h"
#include "config/pgbouncer_file.h"

#include <algorithm>

namespace pgbalancer {

namespace {

template <class... Types> bool has_type(const Parameter &parameter) {
    return (std::holds_alternative<Types>(parameter.type) || ...);
}

} // namespace

bool has_public_value(std::string_view name) {
    constexpr TextKind kKinds[] = {TextKind::path, TextKind::authorities, TextKind::host, TextKind::machine,
                                   TextKind::address};
    constexpr std::string_view kEndings[] = {"_user", "_database", "name", "_directory", "_ciphers", "_function_list"};
    const auto found = find_parameter(name);
    if (!found) {
        return false;
    }
    const Parameter &parameter = *found->parameter;
    return has_type<BoolType, IntType, PortType, PermissionsType, RealType, BytesType, DurationType, OptionalIntType,
                    OptionalDurationType, ChoiceType, PoolModesType, BackendFlagsType, ListType, RedirectsType,
                    ServerUsersType>(parameter) ||
           std::ranges::any_of(kKinds, [&](TextKind kind) { return parameter.is_text(kind); }) ||
           std::ranges::any_of(kEndings, [&](std::string_view ending) { return parameter.name.ends_with(ending); });
}

bool names_parameter(std::string_view word) { return find_parameter(word) || find_pgbouncer_key(word) != nullptr; }

} // namespace pgbalancer
