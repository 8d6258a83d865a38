#include "pgclient/sql_text.h"

namespace pgbalancer {

std::string sql_literal(std::string_view text) {
    std::string quoted = text.find('\\') == std::string_view::npos ? "'" : " E'";
    for (const char c : text) {
        quoted += c == '\'' || c == '\\' ? std::string{c, c} : std::string{c};
    }
    return quoted + "'";
}

std::string sql_name(std::string_view name) {
    std::string quoted = "\"";
    for (const char c : name) {
        quoted += c == '"' ? std::string{c, c} : std::string{c};
    }
    return quoted + "\"";
}

} // namespace pgbalancer
