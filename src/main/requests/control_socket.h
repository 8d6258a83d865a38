// control_socket.h: the Unix-domain socket in work_dir through which `pgbalancer ctl` reaches the running service.
//
// Carries the `request` and `answer` messages of ipc/control_channel.h, with nodes named by number. Only the service's
// account and root may connect. Supervisor only, except for the two functions.
#pragma once

#include "common/event_loop.h"
#include "common/result.h"
#include "common/unique_fd.h"
#include "ipc/control_channel.h"

#include <memory>
#include <string>
#include <sys/types.h>
#include <vector>

namespace pgbalancer {

class KeptDescriptors;
class NodeTable;
class RequestHandler;

// The listening socket, and the REST API's socket beside it (common/api_socket.h). Both are created before the first
// fork, and removed only by the process that created them.
class ControlSocket {
  public:
    static std::string path_in(const std::string &work_dir) { return work_dir + "/pgbalancer.control"; }
    // Fails when another service uses this directory. Without a directory there are no sockets (-1).
    static Result<ControlSocket> open(const std::string &work_dir, KeptDescriptors &kept);
    void add_to(KeptDescriptors &kept) const;

    ControlSocket(ControlSocket &&other) noexcept;
    ControlSocket &operator=(ControlSocket &&) = delete;
    ~ControlSocket();

    int fd() const { return fd_.get(); }
    const std::string &path() const { return path_; }
    int api_fd() const { return api_fd_.get(); }
    const std::string &api_path() const { return api_path_; }

  private:
    ControlSocket(std::string path, UniqueFd fd);

    std::string path_;
    UniqueFd fd_;
    std::string api_path_;
    UniqueFd api_fd_;
    pid_t owner_;
};

// Connects to the control socket from another process, without waiting for the supervisor. Fails if none is listening.
Result<UniqueFd> connect_control_socket(const std::string &work_dir);
// Sends a request, and waits until the service answers or exits. `lines` are the parameters of a configure request.
// A `timeout_ms` of -1 means no limit.
Result<ControlMessage> send_and_receive(ControlChannel &channel, const RequestBody &request,
                                        std::string_view lines = {}, int timeout_ms = -1);

// Accepts connections on the control socket, and passes their requests to the RequestHandler.
class ControlServer {
  public:
    // All arguments must outlive this object.
    ControlServer(EventLoop &loop, const ControlSocket &socket, RequestHandler &requests, NodeTable &nodes);
    ~ControlServer();

  private:
    class Client;
    void on_connection(short what);
    void reap();

    EventLoop &loop_;
    const ControlSocket &socket_;
    RequestHandler &requests_;
    NodeTable &nodes_;
    std::vector<std::unique_ptr<Client>> clients_;
    IoEvent accepting_;
    TimerEvent reaping_; // a client cannot be destroyed from within its own event
};

} // namespace pgbalancer
