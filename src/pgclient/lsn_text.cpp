#include "pgclient/lsn_text.h"

#include "common/number_text.h"

#include <cstdio>

namespace pgbalancer {

std::string lsn_text(uint64_t lsn) {
    char text[18];
    snprintf(text, sizeof text, "%X/%X", static_cast<unsigned>(lsn >> 32), static_cast<unsigned>(lsn));
    return text;
}

std::optional<uint64_t> parse_lsn(std::string_view text) {
    const size_t slash = text.find('/');
    if (slash == std::string_view::npos) {
        return std::nullopt;
    }
    const auto high = parse_number<uint32_t>(text.substr(0, slash), 16);
    const auto low = parse_number<uint32_t>(text.substr(slash + 1), 16);
    if (!high || !low) {
        return std::nullopt;
    }
    return uint64_t{*high} << 32 | *low;
}

} // namespace pgbalancer
