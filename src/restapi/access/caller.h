// caller.h: the identity and the role of a caller of the REST API.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

// The role of a caller. Each role includes the rights of the roles before it.
enum class Access : uint8_t {
    anyone,  // without credentials
    viewer,  // may read
    operate, // may also change nodes, pause and reload
    admin,   // may do everything
};

// Returns the role's name: "anyone", "viewer", "operator" or "admin".
std::string_view access_name(Access access);
std::optional<Access> access_named(std::string_view name);

struct Caller {
    std::string name = {}; // empty if the caller is not authenticated
    Access access = Access::anyone;
};

} // namespace pgbalancer
