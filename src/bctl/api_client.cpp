#include "bctl/api_client.h"

#include "common/text.h"
#include "common/text_table.h"
#include "common/unique_fd.h"

#include <algorithm>
#include <chrono>
#include <cstdlib>
#include <curl/curl.h>
#include <fcntl.h>
#include <sys/un.h>
#include <utility>

namespace pgbalancer::bctl {

namespace {

constexpr const char *kApiRoot = "/api/v1/";
constexpr long kConnectSeconds = 10;
// Longer than any request that pgbalancer answers only after completing it.
constexpr std::chrono::seconds kChangeTimeout{120};
constexpr size_t kMaxResponseBytes = 32 * 1024 * 1024; // a longer response is aborted with an error
constexpr size_t kMaxEventBytes = 1024 * 1024;
constexpr size_t kMaxIdBytes = 100;
constexpr long kUnauthorized = 401;
constexpr long kMisdirected = 421;

ExitCode exit_code(long status) {
    switch (status) {
    case 400: return ExitCode::usage;
    case 401:
    case 403: return ExitCode::not_allowed;
    case 404: return ExitCode::not_found;
    case 409: return ExitCode::conflict;
    case 504: return ExitCode::no_answer;
    default: return ExitCode::failed;
    }
}

} // namespace

struct HttpRequest {
    const char *method = "GET";
    std::string path; // starts with a slash; percent-encoded
    std::string body = {};
    std::chrono::milliseconds timeout{30000};
    std::string last_event_id = {}; // set when resuming an event stream
    std::string instance = {};      // the pgbalancer that must answer; empty accepts any
    DataHandler on_data = {};       // if set, receives the body of a 200 response as it arrives
};

// The wrapper around libcurl.
class HttpClient {
  public:
    explicit HttpClient(Settings settings) : settings_(std::move(settings)), curl_(curl_easy_init()) {
        if (!curl_) {
            abort();
        }
    }

    CommandResult<HttpResponse> send(const HttpRequest &request) {
        prepare(request);
        const auto headers = headers_of(request);
        set(CURLOPT_HTTPHEADER, headers.get());
        request_ = &request;
        response_ = {};
        too_long_ = stopped_ = false;
        error_[0] = '\0';
        const CURLcode code = curl_easy_perform(curl_.get());
        if (too_long_) {
            return Failure{ExitCode::not_understood, fmt::format("{}: the response is too large", settings_.url)};
        }
        if (code != CURLE_OK && !stopped_) {
            const char *reason = error_[0] != '\0' ? error_ : curl_easy_strerror(code);
            return Failure{ExitCode::no_answer, fmt::format("{}: {}", settings_.url, reason)};
        }
        curl_easy_getinfo(curl_.get(), CURLINFO_RESPONSE_CODE, &response_.status);
        return std::move(response_);
    }

  private:
    using HeaderList = CHandle<curl_slist, curl_slist_free_all>;

    template <class Value> void set(CURLoption option, Value value) { curl_easy_setopt(curl_.get(), option, value); }

    // A socket's address must be short, so the directory of a long path is named through /proc/self/fd.
    std::string socket_address(const std::string &path) {
        if (path.size() < sizeof(sockaddr_un::sun_path)) {
            return path;
        }
        const size_t slash = path.rfind('/');
        if (!directory_) {
            directory_.reset(open(path.substr(0, slash + 1).c_str(), O_PATH | O_DIRECTORY | O_CLOEXEC));
        }
        return fmt::format("/proc/self/fd/{}{}", directory_.get(), path.substr(slash));
    }

    void prepare(const HttpRequest &request) {
        curl_easy_reset(curl_.get()); // resets the options, but keeps the connection open
        constexpr std::string_view kSocket = "unix:";
        const bool socket = settings_.url.starts_with(kSocket);
        set(CURLOPT_URL, ((socket ? "http://localhost" : settings_.url) + request.path).c_str());
        if (socket) {
            set(CURLOPT_UNIX_SOCKET_PATH, socket_address(settings_.url.substr(kSocket.size())).c_str());
        }
        set(CURLOPT_PATH_AS_IS, 1L);
        set(CURLOPT_PROXY, "");
        set(CURLOPT_NOSIGNAL, 1L);
        set(CURLOPT_TCP_KEEPALIVE, 1L); // otherwise a stream from a dead machine would never end
        set(CURLOPT_CONNECTTIMEOUT, kConnectSeconds);
        set(CURLOPT_TIMEOUT_MS, static_cast<long>(request.timeout.count()));
        set(CURLOPT_CUSTOMREQUEST, request.method);
        set(CURLOPT_ERRORBUFFER, error_);
        if (std::string_view(request.method) != "GET") { // send Content-Length, even if it is 0
            set(CURLOPT_POSTFIELDSIZE_LARGE, static_cast<curl_off_t>(request.body.size()));
            set(CURLOPT_POSTFIELDS, request.body.c_str());
        }
        if (!settings_.ca_file.empty()) {
            set(CURLOPT_CAINFO, settings_.ca_file.c_str());
        }
        if (!settings_.certificate_file.empty()) {
            set(CURLOPT_SSLCERT, settings_.certificate_file.c_str());
        }
        if (!settings_.key_file.empty()) {
            set(CURLOPT_SSLKEY, settings_.key_file.c_str());
        }
        if (settings_.insecure) {
            set(CURLOPT_SSL_VERIFYPEER, 0L);
            set(CURLOPT_SSL_VERIFYHOST, 0L);
        }
        set(CURLOPT_WRITEFUNCTION, &HttpClient::on_body);
        set(CURLOPT_WRITEDATA, this);
    }

    HeaderList headers_of(const HttpRequest &request) const {
        HeaderList list;
        const auto add = [&](const char *name, const std::string &value) {
            if (!value.empty()) {
                list.reset(curl_slist_append(list.release(), (name + value).c_str()));
                if (!list) {
                    abort();
                }
            }
        };
        add("Accept: ", request.on_data ? "text/event-stream" : "application/json");
        add("", request.body.empty() ? "Content-Type:" : "Content-Type: application/json"); // empty: no header
        // A JWT has three parts separated by dots; any other token is an API key.
        add(std::ranges::count(settings_.token, '.') == 2 ? "Authorization: Bearer " : "X-API-Key: ", settings_.token);
        add("Last-Event-ID: ", request.last_event_id);
        add("X-Pgbalancer-Instance: ", request.instance);
        return list;
    }

    static size_t on_body(const char *data, size_t, size_t length, void *self) noexcept {
        return static_cast<HttpClient *>(self)->receive({data, length}) ? length : 0;
    }
    bool receive(std::string_view data) {
        curl_easy_getinfo(curl_.get(), CURLINFO_RESPONSE_CODE, &response_.status);
        if (request_->on_data && response_.status == 200) {
            stopped_ = !request_->on_data(data);
            return !stopped_;
        }
        too_long_ = response_.body.size() + data.size() > kMaxResponseBytes;
        response_.body += too_long_ ? std::string_view() : data;
        return !too_long_;
    }

    Settings settings_;
    UniqueFd directory_; // see socket_address()
    CHandle<CURL, curl_easy_cleanup> curl_;
    char error_[CURL_ERROR_SIZE] = {};
    const HttpRequest *request_ = nullptr; // valid during send()
    HttpResponse response_;
    bool too_long_ = false;
    bool stopped_ = false; // by on_data
};

std::string path_segment(std::string_view text) {
    std::string result;
    for (const char c : text) {
        const bool is_unreserved = (c >= '0' && c <= '9') || (lower(c) >= 'a' && lower(c) <= 'z') || c == '-' ||
                                   c == '.' || c == '_' || c == '~';
        result += is_unreserved ? std::string(1, c) : fmt::format("%{:02X}", static_cast<unsigned char>(c));
    }
    return result;
}

std::vector<std::string> EventStream::push(std::string_view bytes) {
    std::vector<std::string> events;
    for (const char c : bytes) {
        const bool second_of_crlf = c == '\n' && after_cr_;
        after_cr_ = c == '\r';
        if (second_of_crlf) {
            continue;
        }
        if (c == '\r' || c == '\n') {
            end_line(events);
        } else if (line_.size() < kMaxEventBytes) {
            line_ += c;
        }
    }
    return events;
}

void EventStream::end_line(std::vector<std::string> &events) {
    const std::string line = std::exchange(line_, {});
    if (line.empty()) {
        if (!data_.empty() && data_.size() <= kMaxEventBytes) {
            data_.pop_back(); // remove the last line's newline
            events.push_back(std::move(data_));
        }
        data_.clear();
        last_id_ = id_;
        return;
    }
    const std::string_view name = std::string_view(line).substr(0, line.find(':'));
    std::string_view value = std::string_view(line).substr(std::min(name.size() + 1, line.size()));
    value.remove_prefix(value.starts_with(' ') ? 1 : 0);
    if (name == "data" && data_.size() <= kMaxEventBytes) {
        data_.append(value).append("\n");
    } else if (name == "id" && value.size() <= kMaxIdBytes && !has_control_character(value)) {
        id_ = value;
    }
}

CommandResult<Json> parse_response(std::string_view text) {
    const auto document = Json::parse(text, DuplicateKeys::last_wins);
    return document ? CommandResult<Json>(*document)
                    : Failure{ExitCode::not_understood,
                              fmt::format("the response is not JSON: {}", document.error().message)};
}

CommandResult<Json> check_response(const HttpResponse &response, long accepted_status) {
    auto document = parse_response(response.body);
    if ((response.status >= 200 && response.status < 300) || response.status == accepted_status) {
        return document;
    }
    const auto text = document ? document->member("error").string() : std::nullopt;
    if (!text) {
        return Failure{
            .code = ExitCode::not_understood,
            .message = fmt::format(
                "HTTP status {} without an error message; check that the URL points to pgbalancer's REST API",
                response.status)};
    }
    return Failure{.code = exit_code(response.status),
                   .message = terminal_safe(*text),
                   .needs_login = response.status == kUnauthorized,
                   .loses_commits = document->member("code").string() == "loses_commits"};
}

std::optional<LocalSocket> parse_local_socket(const HttpResponse &refusal) {
    const auto document = refusal.status == 403 ? parse_response(refusal.body) : CommandResult<Json>(Failure{});
    const auto socket = document ? document->member("socket").string() : std::nullopt;
    const std::string_view instance = document ? document->member("instance").string().value_or("") : "";
    // Accept only pgbalancer's socket names, so that a response cannot direct bctl to another program's socket.
    const bool is_our_socket = socket && socket->starts_with('/') &&
                               socket->substr(socket->rfind('/')).starts_with("/.s.PGBALANCER.") &&
                               !socket->contains("/../");
    const bool is_valid_instance =
        !instance.empty() && std::ranges::all_of(instance, [](char c) { return c == '-' || (c >= '0' && c <= '9'); });
    return is_our_socket && is_valid_instance ? std::optional(LocalSocket{std::string(*socket), std::string(instance)})
                                              : std::nullopt;
}

ApiClient::ApiClient(const Settings &settings) : settings_(settings), http_(std::make_unique<HttpClient>(settings)) {}
ApiClient::~ApiClient() = default;

CommandResult<Json> ApiClient::get(const std::string &path, long accepted_status) {
    const auto response = http_->send({.path = kApiRoot + path});
    return response ? check_response(*response, accepted_status) : response.error();
}

CommandResult<Json> ApiClient::change(const char *method, const std::string &path, const Json &body,
                                      std::chrono::seconds wait) {
    HttpRequest request{.method = method,
                        .path = kApiRoot + path,
                        .body = body.is_object() ? body.dump(JsonStyle::spaced) : "",
                        .timeout = kChangeTimeout + wait};
    const auto response = http_->send(request);
    if (!response) {
        return response.error();
    }
    if (const auto local_socket = parse_local_socket(*response)) {
        // Retry on the socket, without the token. The instance makes a different pgbalancer refuse the request: the
        // first response may have come from another machine, through ssh or a container's port.
        request.instance = local_socket->instance;
        const auto local = HttpClient({.url = "unix:" + local_socket->socket}).send(request);
        if (local && local->status != kMisdirected) {
            return check_response(*local);
        }
    }
    return check_response(*response);
}

CommandResult<Ok> ApiClient::stream(const std::string &path, const DataHandler &on_data,
                                    const std::string &last_event_id) {
    const auto response = http_->send({.path = kApiRoot + path,
                                       .timeout = std::chrono::milliseconds(0),
                                       .last_event_id = last_event_id,
                                       .on_data = on_data});
    if (!response) {
        return response.error();
    }
    if (response->status != 200) {
        const auto refusal = check_response(*response);
        return refusal ? unexpected_response("no event stream") : refusal.error();
    }
    return Ok{};
}

} // namespace pgbalancer::bctl
