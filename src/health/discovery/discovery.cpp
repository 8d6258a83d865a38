#include "health/discovery/discovery.h"

#include "common/clock.h"
#include "common/json.h"
#include "common/log.h"
#include "common/text.h"
#include "config/config.h"
#include "config/discovery.h"

#include <algorithm>
#include <cstdlib>
#include <curl/curl.h>
#include <map>
#include <utility>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr auto kTimeout = 3000ms;
constexpr auto kGracePeriod = 200ms;  // how long to wait for the other URLs after the first good answer
constexpr auto kFastInterval = 100ms; // interval between rounds while nodes are changing
// Without new answers, the last reported leader stays valid for this long.
constexpr auto kLeaderValidity = 10s;
// Size limit for a response. One cluster member takes a few hundred bytes.
constexpr size_t kMaxResponseBytes = 256 * 1024;

// Returns true for a single host name or address. A list of hosts or a Unix socket directory is rejected.
bool is_host(std::string_view text) {
    return !text.empty() && text.size() < sizeof MemberBody::host &&
           std::ranges::all_of(
               text,
               [](char c) {
                   return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') ||
                          std::string_view("-_.:%").contains(c);
               });
}

// Returns the member's tags as text. Skips tags that a node cannot have, and tags that do not fit into MemberBody.
std::string read_tags(const Json &object) {
    NodeTags tags;
    std::string text;
    for (const char *name : object.names()) {
        const Json value = object.member(name);
        NodeTag tag{.name = name, .value = value.boolean() == true};
        if (const auto number = value.number()) {
            tag.value = *number;
        } else if (const auto string = value.string(); string && !has_control_character(*string)) {
            tag.value = std::string(*string);
        } else if (!value.boolean()) {
            continue;
        }
        if (tags.add(std::move(tag)) && tags.text().size() < sizeof MemberBody::tags) {
            text = tags.text();
        }
    }
    return text;
}

// Parses one member. Returns nullopt if its name, host or port is invalid.
std::optional<DiscoveredNode> read_member(const Json &object) {
    const std::string_view name = object.member("name").string().value_or("");
    if (name.empty() || name.size() >= sizeof MemberBody::name || has_control_character(name)) {
        return std::nullopt;
    }
    DiscoveredNode member{.name = std::string(name), .host = {}, .tags = read_tags(object.member("tags"))};
    if (object.member("host").is_missing()) {
        return member;
    }
    const std::string_view host = object.member("host").string().value_or("");
    const Json port = object.member("port");
    const int64_t number = port.is_missing() ? member.port : port.integer().value_or(0);
    if (!is_host(host) || number < 1 || number > 65535) {
        return std::nullopt;
    }
    member.host = host;
    member.port = static_cast<uint16_t>(number);
    return member;
}

static_assert(kMaxDnsMembers <= kMaxMembers);

MembersBody body_of(std::span<const DiscoveredNode> members, bool complete, int leader) {
    MembersBody body{};
    body.complete = complete ? 1 : 0;
    body.leader = leader;
    for (const DiscoveredNode &member : members) {
        MemberBody &to = body.members[body.count++];
        member.name.copy(to.name, sizeof to.name - 1);
        member.host.copy(to.host, sizeof to.host - 1);
        member.tags.copy(to.tags, sizeof to.tags - 1);
        to.port = member.port;
    }
    return body;
}

} // namespace

Result<PatroniCluster> parse_patroni_cluster(std::string_view body) {
    const auto document = Json::parse(body);
    const Json members = document ? document->member("members") : Json();
    if (!members.is_array()) {
        return Error{document ? "the answer has no list of members" : "the answer is not JSON"};
    }
    PatroniCluster answer;
    int leaders = 0;
    bool all_valid = members.size() <= kMaxMembers;
    for (size_t i = 0; i < std::min(members.size(), kMaxMembers); i++) {
        const Json object = members.element(i);
        auto member = read_member(object);
        if (!member || std::ranges::contains(answer.members, member->name, &DiscoveredNode::name)) {
            all_valid = false;
            continue;
        }
        const std::string_view role = object.member("role").string().value_or("");
        const bool takes_writes = role == "leader" || role == "master" || role == "primary";
        // The leader of a standby cluster counts as a leader, but takes no writes.
        if (takes_writes || role == "standby_leader") {
            leaders++;
            answer.timeline = object.member("timeline").integer().value_or(0);
        }
        if (takes_writes && !member->host.empty()) {
            answer.leader = static_cast<int>(answer.members.size());
        }
        answer.members.push_back(std::move(*member));
    }
    answer.complete = all_valid && leaders == 1;
    answer.leader = leaders == 1 ? answer.leader : -1;
    return answer;
}

// ---- HTTP ----

// One GET request. Follows no redirects and uses no proxy, so that the password reaches only the configured address.
struct CurlRequest {
    CurlRequest(size_t url_index, const std::string &url, const HttpAccess &access, std::chrono::milliseconds timeout)
        : server(url_index), easy(curl_easy_init()) {
        if (easy == nullptr) {
            abort();
        }
        set(CURLOPT_URL, url.c_str());
        set(CURLOPT_PROXY, "");
        set(CURLOPT_NOSIGNAL, 1L);
#if LIBCURL_VERSION_NUM >= 0x075700
        set(CURLOPT_QUICK_EXIT, 1L); // otherwise canceling a request waits for a hanging name server
#endif
        set(CURLOPT_TIMEOUT_MS, static_cast<long>(timeout.count()));
        set(CURLOPT_ERRORBUFFER, error);
        set(CURLOPT_WRITEFUNCTION, &CurlRequest::on_body);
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
    ~CurlRequest() { curl_easy_cleanup(easy); }
    CurlRequest(const CurlRequest &) = delete;
    CurlRequest &operator=(const CurlRequest &) = delete;

    template <class Value> void set(CURLoption option, Value value) { curl_easy_setopt(easy, option, value); }

    static size_t on_body(const char *data, size_t, size_t length, void *self) noexcept {
        std::string &body = static_cast<CurlRequest *>(self)->body;
        if (body.size() + length > kMaxResponseBytes) {
            return 0;
        }
        body.append(data, length);
        return length;
    }

    Result<std::string> result(CURLcode code) {
        long status = 0;
        curl_easy_getinfo(easy, CURLINFO_RESPONSE_CODE, &status);
        if (code == CURLE_WRITE_ERROR) {
            return Error{"the answer is too long"};
        }
        if (code != CURLE_OK) {
            return Error{error[0] != '\0' ? error : curl_easy_strerror(code)};
        }
        return status == 200 ? Result<std::string>(std::move(body))
                             : make_error("the answer has HTTP status {}", status);
    }

    size_t server;
    CURL *easy;
    char error[CURL_ERROR_SIZE] = {};
    std::string body;
};

// Sends the same HTTP GET request to several servers in parallel, with libcurl on the event loop.
class ParallelHttp {
  public:
    // Receives the body of a 200 response, or an error. `server` indexes the URL list. May call start() or stop().
    using OnResponse = std::function<void(size_t server, const Result<std::string> &body)>;

    ParallelHttp(EventLoop &loop, OnResponse on_response) : loop_(loop), on_response_(std::move(on_response)) {
        if (curl_global_init(CURL_GLOBAL_DEFAULT) != CURLE_OK || (multi_ = curl_multi_init()) == nullptr) {
            abort();
        }
        curl_multi_setopt(multi_, CURLMOPT_SOCKETFUNCTION, &ParallelHttp::on_socket);
        curl_multi_setopt(multi_, CURLMOPT_SOCKETDATA, this);
        curl_multi_setopt(multi_, CURLMOPT_TIMERFUNCTION, &ParallelHttp::on_timer);
        curl_multi_setopt(multi_, CURLMOPT_TIMERDATA, this);
    }
    ~ParallelHttp() {
        stop();
        curl_multi_cleanup(multi_);
    }
    ParallelHttp(const ParallelHttp &) = delete;
    ParallelHttp &operator=(const ParallelHttp &) = delete;

    // Cancels pending requests and starts new ones. Each URL yields a response or an error within `timeout`.
    void start(const std::vector<std::string> &urls, const HttpAccess &access, std::chrono::milliseconds timeout) {
        stop();
        for (const std::string &url : urls) {
            requests_.push_back(std::make_unique<CurlRequest>(requests_.size(), url, access, timeout));
            curl_multi_add_handle(multi_, requests_.back()->easy);
        }
    }

    void stop() {
        generation_++;
        for (const auto &request : requests_) {
            curl_multi_remove_handle(multi_, request->easy);
        }
        requests_.clear();
    }

  private:
    // One of libcurl's descriptors. The entry is kept after the descriptor is closed, because its callback may still be
    // running. A later descriptor with the same number reuses the entry.
    struct Watched {
        void on_ready(short what) {
            const int flags =
                ((what & EV_READ) != 0 ? CURL_CSELECT_IN : 0) | ((what & EV_WRITE) != 0 ? CURL_CSELECT_OUT : 0);
            http->advance(fd, flags);
        }
        ParallelHttp *http = nullptr;
        int fd = -1;
        IoEvent event;
    };

    static int on_socket(CURL *, curl_socket_t fd, int what, void *self, void *) noexcept {
        auto &http = *static_cast<ParallelHttp *>(self);
        Watched &watched = http.sockets_[fd];
        watched.http = &http;
        watched.fd = fd;
        watched.event.disarm();
        const int interest = ((what & CURL_POLL_IN) != 0 ? EV_READ : 0) | ((what & CURL_POLL_OUT) != 0 ? EV_WRITE : 0);
        if (what != CURL_POLL_REMOVE && interest != 0) {
            watched.event.arm<&Watched::on_ready>(http.loop_, fd, static_cast<short>(interest), &watched);
        }
        return 0;
    }

    static int on_timer(CURLM *, long timeout_ms, void *self) noexcept {
        auto &http = *static_cast<ParallelHttp *>(self);
        http.timer_.disarm();
        if (timeout_ms >= 0) {
            http.timer_.arm<&ParallelHttp::on_timeout>(http.loop_, std::chrono::milliseconds(timeout_ms), &http);
        }
        return 0;
    }
    void on_timeout() { advance(CURL_SOCKET_TIMEOUT, 0); }

    void advance(curl_socket_t fd, int flags) {
        int running = 0;
        curl_multi_socket_action(multi_, fd, flags, &running);
        std::vector<std::pair<size_t, Result<std::string>>> responses;
        int left = 0;
        while (const CURLMsg *message = curl_multi_info_read(multi_, &left)) {
            const auto request =
                std::ranges::find(requests_, message->easy_handle, [](const auto &q) { return q->easy; });
            if (message->msg == CURLMSG_DONE && request != requests_.end()) {
                responses.emplace_back((*request)->server, (*request)->result(message->data.result));
                curl_multi_remove_handle(multi_, (*request)->easy); // this invalidates `message`
                requests_.erase(request);
            }
        }
        const uint64_t generation = generation_;
        for (const auto &[server, response] : responses) {
            if (generation == generation_) { // skip the response if a callback has called start() or stop()
                on_response_(server, response);
            }
        }
    }

    EventLoop &loop_;
    OnResponse on_response_;
    CURLM *multi_ = nullptr;
    std::map<int, Watched> sockets_;
    TimerEvent timer_;
    std::vector<std::unique_ptr<CurlRequest>> requests_;
    uint64_t generation_ = 0; // counts the calls of stop()
};

// ---- Discovery ----

Discovery::Discovery(EventLoop &loop, const SharedState &shared, SendMembers send_members)
    : loop_(loop), shared_(shared), send_members_(std::move(send_members)),
      dns_(loop, shared,
           [this](std::span<const DiscoveredNode> members) { return send_members_(body_of(members, true, -1)); }) {}
Discovery::~Discovery() = default;

void Discovery::configure(const Config &config) {
    dns_.configure(config);
    const auto parsed = discovery_urls(config.backend_discovery);
    std::vector<std::string> urls = parsed ? *parsed : std::vector<std::string>();
    for (std::string &url : urls) {
        url += "/cluster";
    }
    const HttpAccess access{.user = config.backend_discovery_user,
                            .password = config.backend_discovery_password,
                            .ca_file = config.backend_discovery_ca_file};
    period_ = config.backend_discovery_period;
    if (urls == urls_ && access == access_) {
        return;
    }
    urls_ = std::move(urls);
    access_ = access;
    timeline_ = 0;
    in_round_ = outage_logged_ = false;
    last_sent_.clear();
    answered_at_ = monotonic_now();
    next_.disarm();
    grace_timer_.disarm();
    if (urls_.empty()) {
        http_.reset();
        return;
    }
    if (!http_) {
        http_ = std::make_unique<ParallelHttp>(
            loop_, [this](size_t server, const Result<std::string> &body) { on_response(server, body); });
    }
    start_round();
}

void Discovery::check_soon() {
    repeat_round_ = in_round_;
    if (!in_round_ && !early_round_scheduled_ && !urls_.empty()) {
        early_round_scheduled_ = true;
        next_.arm<&Discovery::start_round>(loop_, std::min<std::chrono::milliseconds>(kFastInterval, period_), this);
    }
}

void Discovery::start_round() {
    in_round_ = true;
    repeat_round_ = early_round_scheduled_ = false;
    pending_urls_ = urls_.size();
    failed_urls_ = 0;
    best_.reset();
    last_error_.clear();
    http_->start(urls_, access_, kTimeout);
}

void Discovery::on_response(size_t server, const Result<std::string> &body) {
    pending_urls_--;
    auto answer = body ? parse_patroni_cluster(*body) : Result<PatroniCluster>(body.error());
    if (!answer) {
        failed_urls_++;
        last_error_ = fmt::format("{}: {}", urls_[server], answer.error().message);
    } else if (!best_ || (answer->complete && !best_->complete) ||
               (answer->complete == best_->complete && answer->timeline > best_->timeline)) {
        best_ = std::move(*answer);
    }
    if (pending_urls_ == 0) {
        conclude();
    } else if (best_ && !grace_timer_.pending()) {
        grace_timer_.arm<&Discovery::conclude>(loop_, kGracePeriod, this);
    }
}

void Discovery::conclude() {
    grace_timer_.disarm();
    const bool all = pending_urls_ == 0 && failed_urls_ == 0;
    http_->stop();
    in_round_ = false;
    if (best_ && best_->timeline != 0 && best_->timeline < timeline_ && !all) {
        best_.reset();
        last_error_ = "the Patroni members that answered report an outdated timeline";
    }
    if (best_) {
        timeline_ = best_->timeline != 0 ? best_->timeline : timeline_;
        answered_at_ = monotonic_now();
        if (std::exchange(outage_logged_, false)) {
            log_at(LogLevel::notice, "backend_discovery: Patroni answers again");
        }
        send_if_changed(body_of(best_->members, best_->complete, best_->leader));
    } else {
        if (!std::exchange(outage_logged_, true)) {
            log_at(LogLevel::warning, "backend_discovery: no usable answer from Patroni; keeping the current nodes: {}",
                   last_error_);
        }
        if (monotonic_now() - answered_at_ >= kLeaderValidity) {
            send_if_changed({.complete = 0, .leader = -1, .count = 0, .members = {}});
        }
    }
    if (repeat_round_ || (best_ && (best_->leader < 0 || shared_.primary_node() < 0))) {
        check_soon();
    } else {
        next_.arm<&Discovery::start_round>(loop_, period_, this);
    }
}

void Discovery::send_if_changed(const MembersBody &members) {
    std::string bytes(reinterpret_cast<const char *>(&members), sizeof members);
    if (bytes != last_sent_ && send_members_(members)) {
        last_sent_ = std::move(bytes);
    }
}

} // namespace pgbalancer
