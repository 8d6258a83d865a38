// face_ports.h: the ports of the faces other than the native one. The REST API process opens and closes them at run
// time, because nodes are added and removed, and some faces have a port for each node.
#pragma once

#include "restapi/core/api.h"

#include <cstdint>
#include <map>
#include <string>
#include <vector>

namespace pgbalancer {

class FacePorts {
  public:
    struct Wanted {
        uint16_t port;
        const Face *face;
        int node = -1; // N of backend_*N if the port is for one node only, else -1
        bool operator==(const Wanted &) const = default;
    };

    explicit FacePorts(Api &api) : api_(api) {}

    // Opens these ports and closes all others. A port that fails to open is logged once, and retried at the next call.
    void want(const std::string &address, const std::vector<Wanted> &ports);
    // Returns the error of the lowest port that could not be opened, or an empty string if all are open.
    std::string problem() const { return missing_.empty() ? "" : missing_.begin()->second; }

  private:
    struct Open {
        std::string address;
        Wanted what;
        uint32_t door;
    };

    Api &api_;
    std::vector<Open> open_;
    std::map<uint16_t, std::string> missing_; // port → the error that was logged for it
};

} // namespace pgbalancer
