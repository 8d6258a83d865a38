#include "sql/parameter_count.h"

#include "sql/token_scanner.h"

#include <algorithm>
#include <charconv>

namespace pgbalancer {

namespace {

// A sink for scan_tokens() that finds the highest parameter number.
struct HighestParameter {
    uint32_t number = 0;

    void parameter(const char *digits, const char *end) {
        uint32_t found = 0;
        (void)std::from_chars(digits, end, found);
        number = std::max(number, found);
    }
    void word(const char *, size_t) {}
    void quoted_word(const char *, size_t) {}
    void literal(LiteralKind) {}
    void operation(const char *, size_t) {}
};

} // namespace

uint32_t parameter_count(std::string_view sql, LexRules rules) {
    HighestParameter highest;
    return scan_tokens(sql, rules, highest) ? highest.number : 0;
}

} // namespace pgbalancer
