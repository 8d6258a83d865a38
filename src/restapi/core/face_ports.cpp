#include "restapi/core/face_ports.h"

#include "common/log.h"
#include "common/tcp_listener.h"

#include <algorithm>

namespace pgbalancer {

void FacePorts::want(const std::string &address, const std::vector<Wanted> &ports) {
    std::erase_if(open_, [&](const Open &open) {
        const bool goes = open.address != address || std::ranges::find(ports, open.what) == ports.end();
        if (goes) {
            api_.close_door(open.door);
        }
        return goes;
    });
    std::erase_if(missing_, [&](const auto &missing) {
        return std::ranges::find(ports, missing.first, &Wanted::port) == ports.end();
    });
    for (const Wanted &wanted : ports) {
        if (std::ranges::find(open_, wanted, &Open::what) != open_.end()) {
            continue;
        }
        auto listeners = listen_tcp(wanted.port, address);
        if (listeners) {
            open_.push_back({address, wanted, api_.open_door(std::move(*listeners), *wanted.face, wanted.node)});
            missing_.erase(wanted.port);
            continue;
        }
        std::string why = "REST API as " + std::string(wanted.face->name) + ": " + listeners.error().message +
                          "; pgbalancer will try again";
        if (std::string &said = missing_[wanted.port]; said != why) {
            said = std::move(why);
            log_at(LogLevel::error, "{}", said);
        }
    }
}

} // namespace pgbalancer
