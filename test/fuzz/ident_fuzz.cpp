// pool_ident: any file is either read or refused with a reason, and no map lets in those it does not name.
#include "child/login/hba_names.h"
#include "support/same_file.h"

#include <cstdlib>
#include <string>
#include <string_view>

namespace {

using namespace pgbalancer;

void require(bool holds) {
    if (!holds) {
        abort();
    }
}

RoleMembers members() {
    RoleMembers members;
    members.add("ann", "staff");
    members.sort();
    return members;
}

// Names may be written in pieces: jo"e", or over the end of a line.
std::string whole_names(std::string_view text) {
    std::string out;
    for (size_t i = 0; i < text.size(); i++) {
        const std::string_view rest = text.substr(i);
        if (rest.starts_with("\\\n") || rest.starts_with("\\\r\n")) {
            i += rest[1] == '\n' ? 1 : 2;
        } else if (text[i] != '"') {
            out += text[i];
        }
    }
    return out;
}

} // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    static const RoleMembers known = members();
    const std::string_view text(reinterpret_cast<const char *>(data), size);
    FileProblems problems;
    test::SameFile files(text);
    const IdentMaps maps = IdentMaps::parse(read_auth_records(text, "f", files), problems);
    if (!problems.errors.empty()) {
        return 0; // the former maps stay in force
    }
    const std::string names = whole_names(text);
    const bool has_patterns = text.contains('/');
    for (const std::string_view system_user : {"joe", "ann@example.org", "/^(.*)$", "\\1", ""}) {
        for (const std::string_view role : {"ann", "joe", "staff", "\\1"}) {
            require(maps.allow("", system_user, role, nullptr) == (system_user == role ? HbaMatch::yes : HbaMatch::no));
            require(maps.allow("m", system_user, role, &known) != HbaMatch::needs_members);
            const bool named = names.contains('m') && (has_patterns || names.contains(system_user));
            require(named || maps.allow("m", system_user, role, &known) == HbaMatch::no);
            // Who is a member can only be asked of a map that names a group.
            require(text.contains('+') ||
                    maps.allow("m", system_user, role, nullptr) == maps.allow("m", system_user, role, &known));
        }
    }
    return 0;
}
