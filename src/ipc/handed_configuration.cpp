#include "ipc/handed_configuration.h"

#include "common/log.h"
#include "common/private_keys.h"
#include "config/config_text.h"

namespace pgbalancer {

std::optional<ConfigLoad> receive_configuration(const UniqueFd &text, const std::string &path,
                                                ControlChannel &control) {
    const auto read = read_sealed_text(text);
    if (read) {
        take_guarded_keys(ConfigText::split(*read).keys);
    }
    ConfigLoad load = read ? load_config_text(*read, path) : ConfigLoad{};
    if (!load.config) {
        log_at(LogLevel::error, "reload: could not apply the new configuration: {}",
               read ? "the configuration has errors" : read.error().message.c_str());
        (void)control.send(ControlType::reload_refused);
        return std::nullopt;
    }
    return load;
}

} // namespace pgbalancer
