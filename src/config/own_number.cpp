#include "config/own_number.h"

#include "common/edited_file.h"
#include "common/own_machine.h"
#include "config/parameter_lookup.h"

#include <algorithm>
#include <filesystem>
#include <unistd.h>

namespace pgbalancer {

std::string own_number_path(const Config &config) {
    return std::filesystem::path(config.source_path).replace_filename("pgbalancer_node_id").string();
}

Result<std::optional<int>> read_own_number(const std::string &path) {
    constexpr size_t kMostBytes = 1024;
    if (access(path.c_str(), F_OK) != 0 && errno == ENOENT) {
        return std::optional<int>();
    }
    const auto file = read_edited_file(path, kMostBytes);
    if (!file) {
        return Error{"\"" + path + "\" cannot be read: " + file.error().message};
    }
    const std::string_view text = file->text.view();
    const auto number = parse_number_of(Numbered::peer, text.substr(0, text.find_last_not_of(" \t\r\n") + 1));
    return number ? Result(number)
                  : Error{"\"" + path + "\" must contain a number from 0 to " +
                          std::to_string(highest_number(Numbered::peer)) + " and nothing else"};
}

int recognise_own_number(const std::vector<PeerConfig> &peers) {
    const auto is_own = [](const PeerConfig &peer) {
        return is_own_address(peer.hostname) || is_own_name(peer.hostname);
    };
    const auto found = std::ranges::find_if(peers, is_own);
    const bool alone = found != peers.end() && std::none_of(found + 1, peers.end(), is_own);
    return alone ? found->id : -1;
}

} // namespace pgbalancer
