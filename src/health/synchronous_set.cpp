#include "health/synchronous_set.h"

#include <algorithm>

namespace pgbalancer {

void SynchronousSet::take(int primary, const PositionSample &sample,
                          const std::vector<std::string> &application_names) {
    const size_t count = application_names.size();
    Present now{.primary = primary,
                .timeline = sample.timeline,
                .members = {.nodes = std::vector<bool>(count), .num_sync = sample.num_sync}};
    if (sample.num_sync == 0) { // replication is asynchronous
        members_ = now.members;
        present_ = now;
        doubt_ = SynchronousDoubt::none;
        return;
    }
    std::vector<uint64_t> flushed(count);
    uint32_t strangers = 0; // synchronous standbys that are not nodes: they confirm commits, but cannot be queried
    for (const WalSenderRow &sender : sample.senders) {
        if (sender.sync_state != "sync" && sender.sync_state != "quorum") {
            continue;
        }
        bool known = false;
        for (size_t node = 0; node < count; node++) {
            if (sender.is_from(application_names[node])) {
                now.members.nodes[node] = known = true;
                flushed[node] = std::max(flushed[node], sender.flushed_lsn);
            }
        }
        strangers += known ? 0 : 1;
    }
    doubt_ = strangers >= sample.num_sync ? SynchronousDoubt::strangers : SynchronousDoubt::none;
    now.members.num_sync = strangers < sample.num_sync ? sample.num_sync - strangers : 1;

    if (now != present_) {
        present_ = now;
        changed_lsn_ = sample.flushed_lsn;
    }
    const auto level = std::ranges::count_if(flushed, [this](uint64_t lsn) { return lsn != 0 && lsn >= changed_lsn_; });
    if (static_cast<uint64_t>(level) >= now.members.num_sync) {
        members_ = now.members;
        return;
    }
    members_.nodes.resize(count);
    for (size_t node = 0; node < count; node++) {
        members_.nodes[node] = members_.nodes[node] || now.members.nodes[node];
    }
    members_.num_sync = std::min(members_.num_sync, now.members.num_sync);
}

} // namespace pgbalancer
