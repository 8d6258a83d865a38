// A client of the REST API that sends anything, in any pieces: it hears whole HTTP answers, never an invitation to
// break in, and leaves nothing behind.
#include "ipc/control_channel.h"
#include "restapi/core/api_server.h"
#include "restapi/http/http_parser.h"
#include "restapi/native/native_api.h"

#include <cstdlib>
#include <cstring>
#include <event2/event.h>
#include <memory>
#include <string>
#include <sys/socket.h>
#include <unistd.h>

namespace {

using namespace pgbalancer;

void require(bool condition) {
    if (!condition) {
        abort();
    }
}

// Takes the first answer off; its status. 0: none is there as a whole.
int take_answer(std::string_view &text) {
    const size_t head = text.find("\r\n\r\n");
    if (head == std::string_view::npos) {
        return 0;
    }
    require(text.starts_with("HTTP/1.1 "));
    const int status = std::atoi(std::string(text.substr(9, 3)).c_str());
    require(status >= 100 && status < 600 && status != 500);
    constexpr std::string_view kLength = "\r\nContent-Length: ";
    const size_t at = text.substr(0, head).find(kLength);
    const size_t body = at == std::string_view::npos ? 0 : std::strtoul(text.data() + at + kLength.size(), nullptr, 10);
    require(text.size() >= head + 4 + body);
    text.remove_prefix(head + 4 + body);
    return status;
}

class World {
  public:
    World()
        : shared_(
              std::move(*SharedState::create({.workers = 2, .max_pool = 2, .sessions_per_worker = 2, .nodes = 2}))) {
        Config config;
        config.rest_api_secret_key = "a secret of more than 16 bytes";
        config.rest_api_max_body_size = 1000;
        open_ = std::make_unique<ApiServer>(loop_, shared_, control_, config, native_api());
        config.rest_api_auth = true;
        guarded_ = std::make_unique<ApiServer>(loop_, shared_, control_, config, native_api());
        require(open_->configure(open_->config()).empty());
        require(guarded_->configure(config).empty());
    }

    // The first byte says who is asked and where the rest is cut.
    void run(std::string_view input) {
        const auto how = static_cast<unsigned char>(input[0]);
        input.remove_prefix(1);
        ApiServer &api = (how & 1) != 0 ? *guarded_ : *open_;
        int ends[2];
        require(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, ends) == 0);
        api.http().serve(UniqueFd(ends[0]), *PeerAddress::from_text("127.0.0.1"));
        const size_t cut = input.size() * (how >> 1) / 127;
        heard_.clear();
        for (const std::string_view piece : {input.substr(0, cut), input.substr(cut)}) {
            (void)!write(ends[1], piece.data(), piece.size());
            settle(api, ends[1]);
        }
        shutdown(ends[1], SHUT_WR);
        settle(api, ends[1]);
        check_answers(input);
        close(ends[1]);
        settle(api, -1);
        require(api.http().connection_count() == 0);
    }

  private:
    static bool is_about_node(RequestKind kind) { return kind <= RequestKind::recover; }

    // Whatever is asked for is done, or not.
    void answer_requests(ApiServer &api) {
        for (;;) {
            auto received = supervisor_.receive();
            require(static_cast<bool>(received));
            if (!*received) {
                return;
            }
            const auto request = (*received)->body_as<RequestBody>();
            require((*received)->type == ControlType::request && request.has_value());
            require(request->kind == RequestKind::promote || !is_about_node(request->kind) ||
                    (request->node >= 0 && request->node < shared_.node_count()));
            AnswerBody answer{};
            answer.tag = request->tag;
            answer.code = static_cast<AnswerCode>(request->tag % 5);
            ControlMessage message;
            message.type = ControlType::answer;
            message.body.resize(sizeof answer);
            memcpy(message.body.data(), &answer, sizeof answer);
            require(api.requests().on_answer(message));
        }
    }

    void settle(ApiServer &api, int fd) {
        for (int quiet = 0; quiet < 3; quiet++) {
            event_base_loop(loop_.raw(), EVLOOP_NONBLOCK);
            answer_requests(api);
            api.http().reap();
            char buffer[65536];
            for (ssize_t n = 1; fd >= 0 && (n = read(fd, buffer, sizeof buffer)) > 0;) {
                heard_.append(buffer, static_cast<size_t>(n));
                quiet = 0;
            }
        }
    }

    // Unless a body may be missing (HEAD), or have no end (events).
    void check_answers(std::string_view input) const {
        if (input.contains("HEAD") || input.contains("events")) {
            return;
        }
        for (std::string_view rest = heard_; !rest.empty();) {
            require(take_answer(rest) != 0);
        }
    }

    EventLoop loop_;
    SharedState shared_;
    ControlChannel::Pair ends_ = std::move(*ControlChannel::make_pair());
    ControlChannel control_{std::move(ends_.child_end)};
    ControlChannel supervisor_{std::move(ends_.supervisor_end)};
    std::unique_ptr<ApiServer> open_;
    std::unique_ptr<ApiServer> guarded_;
    std::string heard_;
};

} // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    static World world;
    if (size > 1 && size < 60000) {
        world.run({reinterpret_cast<const char *>(data), size});
    }
    return 0;
}
