#include "bctl/http_client.h"

#include <algorithm>
#include <cstdlib>
#include <curl/curl.h>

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

} // namespace pgbalancer::bctl
