#include "health/http_questions.h"

#include <algorithm>
#include <cstdlib>
#include <curl/curl.h>
#include <map>
#include <utility>

namespace pgbalancer {

namespace {

// Size limit for a response. One cluster member takes a few hundred bytes.
constexpr size_t kMostBytes = 256 * 1024;

} // namespace

struct HttpQuestions::Impl {
    struct Question {
        Question(size_t place, const std::string &url, const HttpAccess &access, std::chrono::milliseconds timeout)
            : server(place), easy(curl_easy_init()) {
            if (easy == nullptr) {
                abort();
            }
            set(CURLOPT_URL, url.c_str());
            set(CURLOPT_PRIVATE, this);
            set(CURLOPT_PROXY, "");
            set(CURLOPT_NOSIGNAL, 1L);
#if LIBCURL_VERSION_NUM >= 0x075700
            set(CURLOPT_QUICK_EXIT, 1L); // otherwise canceling a request waits for a hanging name server
#endif
            set(CURLOPT_TIMEOUT_MS, static_cast<long>(timeout.count()));
            set(CURLOPT_ERRORBUFFER, error);
            set(CURLOPT_WRITEFUNCTION, &Question::on_body);
            set(CURLOPT_WRITEDATA, this);
            if (!access.ca_file.empty()) {
                set(CURLOPT_CAINFO, access.ca_file.c_str());
            }
            if (!access.user.empty()) {
                set(CURLOPT_HTTPAUTH, CURLAUTH_BASIC);
                set(CURLOPT_USERNAME, access.user.c_str());
                set(CURLOPT_PASSWORD, access.password.c_str());
            }
        }
        ~Question() { curl_easy_cleanup(easy); }
        Question(const Question &) = delete;
        Question &operator=(const Question &) = delete;

        template <class Value> void set(CURLoption option, Value value) { curl_easy_setopt(easy, option, value); }

        static size_t on_body(const char *data, size_t, size_t length, void *self) noexcept {
            std::string &body = static_cast<Question *>(self)->body;
            if (body.size() + length > kMostBytes) {
                return 0;
            }
            body.append(data, length);
            return length;
        }

        Result<std::string> answer(CURLcode code) {
            long status = 0;
            curl_easy_getinfo(easy, CURLINFO_RESPONSE_CODE, &status);
            const auto failure = [](std::string why) { return Error{std::move(why)}; };
            if (code == CURLE_WRITE_ERROR) {
                return failure("the answer is too long");
            }
            if (code != CURLE_OK) {
                return failure(error[0] != '\0' ? error : curl_easy_strerror(code));
            }
            return status == 200 ? Result<std::string>(std::move(body))
                                 : failure("the answer has HTTP status " + std::to_string(status));
        }

        size_t server;
        CURL *easy;
        char error[CURL_ERROR_SIZE] = {};
        std::string body;
    };

    // One of libcurl's descriptors. The entry is kept after the descriptor is closed, because its callback may still be
    // running. A later descriptor with the same number reuses the entry.
    struct Watched {
        void on_ready(short what) {
            const int flags =
                ((what & EV_READ) != 0 ? CURL_CSELECT_IN : 0) | ((what & EV_WRITE) != 0 ? CURL_CSELECT_OUT : 0);
            impl->go_on(fd, flags);
        }
        Impl *impl = nullptr;
        int fd = -1;
        IoEvent event;
    };

    Impl(EventLoop &event_loop, Owner &who) : loop(event_loop), owner(who) {
        if (curl_global_init(CURL_GLOBAL_DEFAULT) != CURLE_OK || (multi = curl_multi_init()) == nullptr) {
            abort();
        }
        curl_multi_setopt(multi, CURLMOPT_SOCKETFUNCTION, &Impl::on_socket);
        curl_multi_setopt(multi, CURLMOPT_SOCKETDATA, this);
        curl_multi_setopt(multi, CURLMOPT_TIMERFUNCTION, &Impl::on_timer);
        curl_multi_setopt(multi, CURLMOPT_TIMERDATA, this);
    }
    ~Impl() {
        stop();
        curl_multi_cleanup(multi);
    }
    Impl(const Impl &) = delete;
    Impl &operator=(const Impl &) = delete;

    static int on_socket(CURL *, curl_socket_t fd, int what, void *self, void *) noexcept {
        auto &impl = *static_cast<Impl *>(self);
        Watched &watched = impl.sockets[fd];
        watched.impl = &impl;
        watched.fd = fd;
        watched.event.disarm();
        const int interest = ((what & CURL_POLL_IN) != 0 ? EV_READ : 0) | ((what & CURL_POLL_OUT) != 0 ? EV_WRITE : 0);
        if (what != CURL_POLL_REMOVE && interest != 0) {
            watched.event.arm<&Watched::on_ready>(impl.loop, fd, static_cast<short>(interest), &watched);
        }
        return 0;
    }

    static int on_timer(CURLM *, long timeout_ms, void *self) noexcept {
        auto &impl = *static_cast<Impl *>(self);
        impl.timer.disarm();
        if (timeout_ms >= 0) {
            impl.timer.arm<&Impl::on_timeout>(impl.loop, std::chrono::milliseconds(timeout_ms), &impl);
        }
        return 0;
    }
    void on_timeout() { go_on(CURL_SOCKET_TIMEOUT, 0); }

    void go_on(curl_socket_t fd, int flags) {
        int running = 0;
        curl_multi_socket_action(multi, fd, flags, &running);
        std::vector<std::pair<size_t, Result<std::string>>> answers;
        int left = 0;
        while (const CURLMsg *message = curl_multi_info_read(multi, &left)) {
            const auto asked =
                std::ranges::find(questions, message->easy_handle, [](const auto &q) { return q->easy; });
            if (message->msg == CURLMSG_DONE && asked != questions.end()) {
                answers.emplace_back((*asked)->server, (*asked)->answer(message->data.result));
                curl_multi_remove_handle(multi, (*asked)->easy); // this invalidates `message`
                questions.erase(asked);
            }
        }
        const uint64_t now = asked_times;
        for (auto &[server, answer] : answers) {
            if (now == asked_times) { // skip the answer if a callback has called ask() or stop()
                owner.on_http_answer(server, std::move(answer));
            }
        }
    }

    void stop() {
        asked_times++;
        for (const auto &question : questions) {
            curl_multi_remove_handle(multi, question->easy);
        }
        questions.clear();
    }

    EventLoop &loop;
    Owner &owner;
    CURLM *multi = nullptr;
    std::map<int, Watched> sockets;
    TimerEvent timer;
    std::vector<std::unique_ptr<Question>> questions;
    uint64_t asked_times = 0;
};

HttpQuestions::HttpQuestions(EventLoop &loop, Owner &owner) : impl_(std::make_unique<Impl>(loop, owner)) {}
HttpQuestions::~HttpQuestions() = default;

void HttpQuestions::ask(const std::vector<std::string> &urls, const HttpAccess &access,
                        std::chrono::milliseconds timeout) {
    impl_->stop();
    for (const std::string &url : urls) {
        impl_->questions.push_back(std::make_unique<Impl::Question>(impl_->questions.size(), url, access, timeout));
        curl_multi_add_handle(impl_->multi, impl_->questions.back()->easy);
    }
}

void HttpQuestions::stop() { impl_->stop(); }

} // namespace pgbalancer
