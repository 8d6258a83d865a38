// setting_command.h: parses SET, RESET or SHOW of one setting, including the value, which a Classification omits. Pure.
#pragma once

#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

struct SettingCommand {
    enum class Does : uint8_t { set, reset, show };
    Does does = Does::show;
    std::string_view tag = "SHOW"; // the command tag of the reply
    bool local = false;
    std::string name;  // in lower case
    std::string value; // as PostgreSQL would store it
};

// Returns nullopt unless the text is exactly one SET, RESET or SHOW statement.
std::optional<SettingCommand> read_setting_command(std::string_view sql);

// Returns the ticket in the text's hint (Classification::hint_ticket): pgbalancer.ticket for this text only.
std::string_view hinted_ticket(std::string_view sql);

// Whether pgbalancer, not a server, handles this setting or SHOW item. `name` must be in lower case.
inline bool concerns_pooler(std::string_view name) { return name.starts_with("pgbalancer.") || name == "pool_ticket"; }

} // namespace pgbalancer
