#include "bctl/api_client.h"

#include "bctl/printable.h"
#include "common/words.h"

#include <algorithm>
#include <cstdlib>
#include <curl/curl.h>
#include <utility>

namespace pgbalancer::bctl {

namespace {

constexpr long kConnectSeconds = 10;

// Returns the header for a token. A JWT has three parts separated by dots; anything else is an API key.
std::string credentials(const std::string &token) {
    const bool jwt = std::ranges::count(token, '.') == 2;
    return (jwt ? "Authorization: Bearer " : "X-API-Key: ") + token;
}

class HeaderList {
  public:
    ~HeaderList() { curl_slist_free_all(list_); }
    HeaderList() = default;
    HeaderList(const HeaderList &) = delete;
    HeaderList &operator=(const HeaderList &) = delete;

    void add(const std::string &header) {
        curl_slist *longer = curl_slist_append(list_, header.c_str());
        if (longer == nullptr) {
            abort();
        }
        list_ = longer;
    }
    curl_slist *raw() const { return list_; }

  private:
    curl_slist *list_ = nullptr;
};

} // namespace

std::string path_segment(std::string_view text) {
    constexpr char digits[] = "0123456789ABCDEF";
    std::string result;
    for (const char c : text) {
        const auto byte = static_cast<unsigned char>(c);
        if ((c >= '0' && c <= '9') || (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || c == '-' || c == '.' ||
            c == '_' || c == '~') {
            result += c;
        } else {
            result.append({'%', digits[byte >> 4], digits[byte & 15]});
        }
    }
    return result;
}

struct HttpClient::Impl {
    explicit Impl(const Settings &given) : settings(given), curl(curl_easy_init()) {
        if (curl == nullptr) {
            abort();
        }
    }
    ~Impl() { curl_easy_cleanup(curl); }
    Impl(const Impl &) = delete;
    Impl &operator=(const Impl &) = delete;

    template <class Value> void set(CURLoption option, Value value) { curl_easy_setopt(curl, option, value); }

    void prepare(const HttpRequest &request) {
        curl_easy_reset(curl); // resets the options, but keeps the connection open
        constexpr std::string_view kSocket = "unix:";
        const bool socket = settings.url.starts_with(kSocket);
        set(CURLOPT_URL, ((socket ? "http://localhost" : settings.url) + request.path).c_str());
        if (socket) {
            set(CURLOPT_UNIX_SOCKET_PATH, settings.url.c_str() + kSocket.size());
        }
        set(CURLOPT_PATH_AS_IS, 1L);
        set(CURLOPT_PROXY, "");
        set(CURLOPT_NOSIGNAL, 1L);
        set(CURLOPT_TCP_KEEPALIVE, 1L); // otherwise a stream from a dead machine would never end
        set(CURLOPT_CONNECTTIMEOUT, kConnectSeconds);
        set(CURLOPT_TIMEOUT_MS, static_cast<long>(request.timeout.count()));
        set(CURLOPT_CUSTOMREQUEST, request.method);
        set(CURLOPT_ERRORBUFFER, error);
        if (std::string_view(request.method) != "GET") { // send Content-Length, even if it is 0
            set(CURLOPT_POSTFIELDSIZE_LARGE, static_cast<curl_off_t>(request.body.size()));
            set(CURLOPT_POSTFIELDS, request.body.c_str());
        }
        if (!settings.ca_file.empty()) {
            set(CURLOPT_CAINFO, settings.ca_file.c_str());
        }
        if (!settings.certificate_file.empty()) {
            set(CURLOPT_SSLCERT, settings.certificate_file.c_str());
        }
        if (!settings.key_file.empty()) {
            set(CURLOPT_SSLKEY, settings.key_file.c_str());
        }
        if (settings.insecure) {
            set(CURLOPT_SSL_VERIFYPEER, 0L);
            set(CURLOPT_SSL_VERIFYHOST, 0L);
        }
        set(CURLOPT_WRITEFUNCTION, &Impl::on_body);
        set(CURLOPT_WRITEDATA, this);
    }

    Attempt<HttpAnswer> perform(const HttpRequest &request, const char *accept) {
        prepare(request);
        HeaderList headers;
        headers.add(std::string("Accept: ") + accept);
        headers.add(request.body.empty() ? "Content-Type:" : "Content-Type: application/json"); // empty: no header
        if (!settings.token.empty()) {
            headers.add(credentials(settings.token));
        }
        if (!request.last_event_id.empty()) {
            headers.add("Last-Event-ID: " + request.last_event_id);
        }
        if (!request.instance.empty()) {
            headers.add("X-Pgbalancer-Instance: " + request.instance);
        }
        set(CURLOPT_HTTPHEADER, headers.raw());
        answer = {};
        too_long = enough = false;
        error[0] = '\0';
        const CURLcode code = curl_easy_perform(curl);
        if (too_long) {
            return Failure{.code = ExitCode::not_understood, .message = settings.url + ": the response is too large"};
        }
        if (code != CURLE_OK && !enough) {
            return Failure{.code = ExitCode::no_answer,
                           .message = settings.url + ": " + (error[0] != '\0' ? error : curl_easy_strerror(code))};
        }
        curl_easy_getinfo(curl, CURLINFO_RESPONSE_CODE, &answer.status);
        return std::move(answer);
    }

    static size_t on_body(const char *data, size_t, size_t length, void *self) noexcept {
        return static_cast<Impl *>(self)->take({data, length}) ? length : 0;
    }
    bool take(std::string_view data) {
        curl_easy_getinfo(curl, CURLINFO_RESPONSE_CODE, &answer.status);
        if (reader != nullptr && answer.status == 200) {
            enough = !reader->on_data(data);
            return !enough;
        }
        too_long = answer.body.size() + data.size() > kMaxAnswerBytes;
        if (!too_long) {
            answer.body += data;
        }
        return !too_long;
    }

    Settings settings;
    CURL *curl;
    char error[CURL_ERROR_SIZE] = {};
    HttpAnswer answer;
    Reader *reader = nullptr;
    bool too_long = false;
    bool enough = false;
};

HttpClient::HttpClient(const Settings &settings) : impl_(std::make_unique<Impl>(settings)) {}
HttpClient::~HttpClient() = default;

Attempt<HttpAnswer> HttpClient::send(const HttpRequest &request) { return impl_->perform(request, "application/json"); }

Attempt<HttpAnswer> HttpClient::stream(const HttpRequest &request, Reader &reader) {
    impl_->reader = &reader;
    auto answer = impl_->perform(request, "text/event-stream");
    impl_->reader = nullptr;
    return answer;
}

namespace {

constexpr size_t kMaxEventBytes = 1024 * 1024;
constexpr size_t kMaxIdBytes = 100;

} // namespace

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

namespace {

const std::string kRoot = "/api/v1/";

// Longer than any request that pgbalancer answers only after completing it.
constexpr std::chrono::seconds kChangeTimeout{120};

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

Attempt<Json> parse_response(std::string_view text) {
    const auto document = Json::parse(text, DuplicateKeys::last_wins);
    if (!document) {
        return Failure{.code = ExitCode::not_understood,
                       .message = "the response is not JSON: " + document.error().message};
    }
    return *document;
}

Attempt<Json> read_answer(const HttpAnswer &answer, long also_good) {
    auto document = parse_response(answer.body);
    if ((answer.status >= 200 && answer.status < 300) || answer.status == also_good) {
        return document;
    }
    const auto text = document ? document->member("error").string() : std::nullopt;
    if (!text) {
        return Failure{.code = ExitCode::not_understood,
                       .message = "HTTP status " + std::to_string(answer.status) +
                                  " without an error message; check that the URL points to pgbalancer's REST API"};
    }
    return Failure{
        .code = exit_code(answer.status), .message = printable(*text), .needs_login = answer.status == kUnauthorized};
}

std::optional<OwnersPlace> read_place(const HttpAnswer &refusal) {
    const auto document = refusal.status == 403 ? parse_response(refusal.body) : Attempt<Json>(Failure{});
    const auto socket = document ? document->member("socket").string() : std::nullopt;
    const std::string_view instance = document ? document->member("instance").string().value_or("") : "";
    // Accept only pgbalancer's socket names, so that a response cannot direct bctl to another program's socket.
    const bool ours = socket && socket->starts_with('/') &&
                      socket->substr(socket->rfind('/')).starts_with("/.s.PGBALANCER.") &&
                      socket->find("/../") == std::string_view::npos;
    const bool plain =
        !instance.empty() && std::ranges::all_of(instance, [](char c) { return c == '-' || (c >= '0' && c <= '9'); });
    return ours && plain ? std::optional(OwnersPlace{std::string(*socket), std::string(instance)}) : std::nullopt;
}

Attempt<Json> ApiClient::get(const std::string &path, long also_good) {
    const auto answer = http_.send({.path = kRoot + path});
    return answer ? read_answer(*answer, also_good) : answer.error();
}

Attempt<Json> ApiClient::change(const char *method, const std::string &path, const Json &body) {
    HttpRequest request{.method = method,
                        .path = kRoot + path,
                        .body = body.is_object() ? body.dump(JsonStyle::spaced) : "",
                        .timeout = kChangeTimeout};
    const auto answer = http_.send(request);
    if (!answer) {
        return answer.error();
    }
    if (const auto place = read_place(*answer)) {
        // Retry on the socket, without the token. The instance makes a different pgbalancer refuse the request: the
        // first response may have come from another machine, through ssh or a container's port.
        request.instance = place->instance;
        const auto by_owner = HttpClient({.url = "unix:" + place->socket}).send(request);
        if (by_owner && by_owner->status != kMisdirected) {
            return read_answer(*by_owner);
        }
    }
    return read_answer(*answer);
}

Attempt<Ok> ApiClient::stream(const std::string &path, HttpClient::Reader &reader, const std::string &last_event_id) {
    const auto answer = http_.stream(
        {.path = kRoot + path, .timeout = std::chrono::milliseconds(0), .last_event_id = last_event_id}, reader);
    if (!answer) {
        return answer.error();
    }
    if (answer->status != 200) {
        const auto refusal = read_answer(*answer);
        return refusal ? Failure{.code = ExitCode::not_understood,
                                 .message = "unexpected response from the REST API: no event stream"}
                       : refusal.error();
    }
    return Ok{};
}

} // namespace pgbalancer::bctl
