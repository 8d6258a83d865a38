#include "common/masking.h"

#include "common/words.h"

#include <algorithm>
#include <array>

namespace pgbalancer {

namespace {

// scheme://user:password@host
bool has_url_with_password(std::string_view text) {
    constexpr std::string_view kAfterScheme = "://";
    for (size_t at = 0; (at = text.find(kAfterScheme)) != std::string_view::npos;) {
        text.remove_prefix(at + kAfterScheme.size());
        const std::string_view authority = text.substr(0, text.find_first_of("/ "));
        const size_t end_of_user = authority.rfind('@');
        if (end_of_user != std::string_view::npos && authority.find(':') < end_of_user) {
            return true;
        }
    }
    return false;
}

// Returns the position of the first quote or dollar quote. A parameter such as $1 is not a quote.
size_t first_quote(std::string_view sql) {
    size_t at = sql.find_first_of("'$");
    while (at < sql.size() - 1 && sql[at] == '$' && sql[at + 1] >= '0' && sql[at + 1] <= '9') {
        at = sql.find_first_of("'$", at + 1);
    }
    return at;
}

} // namespace

bool holds_password(std::string_view text) {
    constexpr std::array<std::string_view, 4> kAssignments{"password=", "passwd=", "secret=", "secrets="};
    std::string packed = lower_case(text);
    std::erase_if(packed, is_space);
    return has_url_with_password(text) ||
           std::ranges::any_of(kAssignments, [&packed](auto word) { return packed.find(word) != std::string::npos; });
}

std::string masked_statement(std::string_view sql, size_t most) {
    constexpr std::array<std::string_view, 4> kWords{"passw", "passphrase", "secret", "crypt"};
    const std::string_view shown = sql.substr(0, most);
    const size_t quote = first_quote(shown);
    if (quote == std::string_view::npos) {
        return std::string(shown);
    }
    const std::string lower = lower_case(sql);
    const bool delicate = has_url_with_password(sql) || std::ranges::any_of(kWords, [&lower](auto word) {
                              return lower.find(word) != std::string::npos;
                          });
    return delicate ? std::string(shown.substr(0, quote)).append(kMask) : std::string(shown);
}

} // namespace pgbalancer
