#include "cli/services/member_request.h"

#include <algorithm>

namespace pgbalancer {

Result<int> ask_member(MemberConnection &connection, std::string_view request, const LinePrinter &print) {
    if (const Status sent = connection.send(request); !sent) {
        return sent.error();
    }
    for (;;) {
        const auto message = connection.receive(std::nullopt, kMaxServerMessageBytes);
        const auto answer = message ? parse_server_answer(*message) : message.error();
        if (!answer) {
            return answer.error();
        }
        if (answer->exit_code) {
            return *answer->exit_code;
        }
        print(answer->line);
    }
}

const BackendConfig *node_of_member(const Config &config, int member) {
    const auto found = std::ranges::find_if(config.backends, [member](const BackendConfig &node) {
        return !node.removed && member >= 0 && node.member == member;
    });
    return found == config.backends.end() ? nullptr : &*found;
}

bool is_removed_machine(const Config &config) {
    return access(removed_marker_path(config.work_dir).c_str(), F_OK) == 0;
}

} // namespace pgbalancer
