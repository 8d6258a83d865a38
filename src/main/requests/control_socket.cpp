#include "main/requests/control_socket.h"

#include "common/api_socket.h"
#include "common/descriptors.h"
#include "common/log.h"
#include "main/nodes/node_table.h"
#include "main/process/child_process.h"
#include "main/process/inheritance.h"
#include "main/requests/request_handler.h"

#include <poll.h>
#include <unistd.h>
#include <utility>

namespace pgbalancer {

namespace {

constexpr size_t kMaxClients = 64;
constexpr int kMaxWaitingClients = 16;

} // namespace

// ---- The socket ----

ControlSocket::ControlSocket(std::string path, UniqueFd fd)
    : path_(std::move(path)), fd_(std::move(fd)), owner_(getpid()) {}

ControlSocket::ControlSocket(ControlSocket &&other) noexcept
    : path_(std::move(other.path_)), fd_(std::move(other.fd_)), api_path_(std::move(other.api_path_)),
      api_fd_(std::move(other.api_fd_)), owner_(std::exchange(other.owner_, 0)) {}

ControlSocket::~ControlSocket() {
    if (owner_ == getpid()) {
        unlink(api_path_.c_str()); // first: a successor may start as soon as the control socket is gone
        unlink(path_.c_str());
    }
}

Result<ControlSocket> ControlSocket::open(const std::string &work_dir, KeptDescriptors &kept) {
    if (work_dir.empty()) {
        return ControlSocket("", UniqueFd());
    }
    const std::string path = path_in(work_dir);
    Result<UniqueFd> fd = kept.take_one("control");
    if (!*fd && connect_control_socket(work_dir)) {
        return make_error("work_dir \"{}\" is in use by another running pgbalancer", work_dir);
    }
    if (!*fd) {
        fd = listen_private_socket(path, kMaxWaitingClients);
    }
    if (!fd) {
        return fd.error();
    }
    ControlSocket sockets(path, std::move(*fd));
    sockets.api_path_ = api_socket_path(work_dir);
    Result<UniqueFd> api_fd = kept.take_one("api");
    if (!*api_fd) {
        api_fd = listen_api_socket(sockets.api_path_);
    }
    if (!api_fd) {
        return api_fd.error();
    }
    sockets.api_fd_ = std::move(*api_fd);
    return sockets;
}

void ControlSocket::add_to(KeptDescriptors &kept) const {
    kept.add("control", path_, fd());
    kept.add("api", api_path_, api_fd());
}

Result<UniqueFd> connect_control_socket(const std::string &work_dir) {
    return connect_private_socket(ControlSocket::path_in(work_dir));
}

Result<ControlMessage> send_and_receive(ControlChannel &channel, const RequestBody &request, std::string_view lines,
                                        int timeout_ms) {
    UniqueFd text;
    if (request.kind == RequestKind::configure) {
        auto sealed = seal_text(lines);
        if (!sealed) {
            return sealed.error();
        }
        text = std::move(*sealed);
    }
    if (!channel.send(ControlType::request, std::as_bytes(std::span(&request, 1)), text.get())) {
        return Error{"could not send the request to pgbalancer"};
    }
    for (;;) {
        pollfd readable{.fd = channel.fd(), .events = POLLIN, .revents = 0};
        if (poll(&readable, 1, timeout_ms) == 0) {
            return Error{"pgbalancer does not answer"};
        }
        auto received = channel.receive();
        if (!received) {
            return Error{"pgbalancer exited before it answered"};
        }
        if (*received) {
            return std::move(**received);
        }
    }
}

// ---- Clients of the control socket ----

class ControlServer::Client final : private ChildLink::Owner, public Requester {
  public:
    Client(ControlServer &server, UniqueFd fd)
        : server_(server), link_(server.loop_, std::move(fd), static_cast<ChildLink::Owner &>(*this)) {}
    ~Client() { server_.requests_.forget(*this); }

    bool gone() const { return gone_; }
    bool take_answer(const AnswerBody &answer, int text) override {
        return link_.send(ControlType::answer, std::as_bytes(std::span(&answer, 1)), text);
    }

  private:
    void on_message(ControlMessage message) override {
        if (gone_) {
            return;
        }
        auto request = RequestHandler::read(message);
        if (!request) {
            log_at(LogLevel::warning, "disconnecting a client of the control socket: invalid request");
            leave();
            return;
        }
        RequestHandler::find_nodes(*request, server_.nodes_);
        server_.requests_.handle(*request, message.fd, *this);
    }
    void on_link_lost(const Error &) override { leave(); }
    void leave() {
        gone_ = true;
        server_.requests_.forget(*this);
        server_.reaping_.arm<&ControlServer::reap>(server_.loop_, std::chrono::microseconds(0), &server_);
    }

    ControlServer &server_;
    ChildLink link_;
    bool gone_ = false;
};

ControlServer::ControlServer(EventLoop &loop, const ControlSocket &socket, RequestHandler &requests, NodeTable &nodes)
    : loop_(loop), socket_(socket), requests_(requests), nodes_(nodes) {
    if (socket_.fd() >= 0) {
        accepting_.arm<&ControlServer::on_connection>(loop_, socket_.fd(), EV_READ, this);
    }
}

ControlServer::~ControlServer() = default;

void ControlServer::on_connection(short) {
    bool wrong_account = false;
    UniqueFd fd = accept_private_socket(socket_.fd(), wrong_account);
    if (!fd && !wrong_account) {
        return;
    }
    if (clients_.size() >= kMaxClients || wrong_account) {
        log_at(LogLevel::warning,
               "refused a connection to the control socket: too many clients, or the account is not allowed");
        return;
    }
    clients_.push_back(std::make_unique<Client>(*this, std::move(fd)));
}

void ControlServer::reap() {
    std::erase_if(clients_, [](const auto &client) { return client->gone(); });
}

} // namespace pgbalancer
