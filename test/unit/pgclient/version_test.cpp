// Versions of PostgreSQL as people write them.
#include "pgclient/server_text.h"

#include "unit/test.h"

using namespace pgbalancer;

TEST(versions) {
    struct {
        const char *text;
        int32_t number; // 0: it is none
        const char *name = "";
    } const cases[] = {
        {"16.4", 160004, "16.4"},
        {"16", 160000, "16.0"},
        {"9.6.24", 90624, "9.6.24"},
        {"9.5", 90500, "9.5.0"},
        {"", 0},
        {"x", 0},
        {"16.", 0},
        {".4", 0},
        {"16.4.1", 0},
        {"16,4", 0},
        {"-16", 0},
        {"0.1", 0},
        {"16.4 ", 0},
        {"16.100", 0},
        {"99999999999", 0},
        {"9.6.2.4", 0},
        {"16beta1", 0},
    };
    for (const auto &[text, number, name] : cases) {
        const std::optional<int32_t> version = version_number(text);
        if (version.value_or(0) != number || (version && version_name(*version) != name)) {
            fail_msg("\"%s\"", text);
        }
    }
}
