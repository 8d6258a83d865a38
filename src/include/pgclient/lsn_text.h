// lsn_text.h: converts WAL positions to and from PostgreSQL's text form (pg_lsn), such as "16/B374D848". Pure.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

std::string lsn_text(uint64_t lsn);
std::optional<uint64_t> parse_lsn(std::string_view text);

} // namespace pgbalancer
