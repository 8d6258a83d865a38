#include "child/state/own_settings.h"

#include "child/protocol/wire.h"

#include <utility>

namespace pgbalancer {

namespace {

std::string place_text(std::string_view node, std::string_view role, std::string_view reason, std::string_view kind) {
    std::string out;
    append_parameter_status(out, "pgbalancer.node", node);
    append_parameter_status(out, "pgbalancer.node_role", role);
    append_parameter_status(out, "pgbalancer.route_reason", reason);
    append_parameter_status(out, "pgbalancer.statement", kind);
    return out;
}

} // namespace

bool News::want(const ClientWishes &wishes) {
    of_route_ = wishes.report_route;
    of_ticket_ = wishes.report_ticket;
    return of_route_ || of_ticket_;
}

void News::note_place(std::string_view node, std::string_view role, const std::string &reason) {
    place_ = place_text(node, role, std::exchange(reason_, std::nullopt).value_or(reason),
                        std::exchange(writes_, false) ? "write" : "read");
}

void News::append(std::string &out, const LogTicket &ticket, bool session_unchanged) {
    if (std::exchange(ticket_due_, false)) {
        append_parameter_status(out, "pgbalancer.ticket", ticket_text(ticket));
    }
    if (of_route_) {
        out += place_.empty() ? place_text({}, {}, {}, {}) : std::exchange(place_, {});
        append_parameter_status(out, "pgbalancer.session", session_unchanged ? "unchanged" : "changed");
    }
}

} // namespace pgbalancer
