#include "main/nodes/reconnection.h"

namespace pgbalancer {

FormerConnections former_connections(const SharedState &shared, int node, int64_t before_us) {
    FormerConnections former;
    for (int worker = 0; worker < shared.worker_count(); worker++) {
        for (uint32_t slot = 0; slot < shared.sizes().max_pool; slot++) {
            ConnectionInfo info;
            ConnectionLease lease;
            if (!shared.connection(worker, static_cast<int>(slot)).read(info, lease) ||
                info.create_time_us >= before_us || (node >= 0 && info.node != node)) {
                continue;
            }
            switch (lease.state) {
            case ConnectionState::active: former.active++; break;
            case ConnectionState::pinned: former.pinned++; break;
            default: former.idle++; break;
            }
        }
    }
    return former;
}

std::string reconnection_text(int before, const FormerConnections &left) {
    if (before == 0) {
        return "there were no server connections to close";
    }
    std::string text = "server connections closed: " + std::to_string(before - left.total());
    const auto add = [&text](int number, const char *when) {
        text += number == 0 ? "" : "; still to be closed: " + std::to_string(number) + when;
    };
    add(left.idle, " shortly");
    add(left.active, " when their transactions end");
    add(left.pinned, " when their pinned sessions end or release them");
    return text;
}

} // namespace pgbalancer
