#include "cli/setup/patroni_probe.h"

#include "common/host_port.h"

#include <curl/curl.h>
#include <memory>
#include <set>

namespace pgbalancer {

namespace {

constexpr unsigned kPatroniPort = 8008;
constexpr long kPatience = 2;

struct ReleaseCurl {
    void operator()(CURL *curl) const { curl_easy_cleanup(curl); }
};

size_t ignore_body(const char *, size_t size, size_t count, void *) noexcept { return size * count; }

// Whether Patroni answers at `url`. Only Patroni has the path /patroni, and it returns 200 in any server state.
bool answers(const std::string &url) {
    const std::unique_ptr<CURL, ReleaseCurl> curl(curl_easy_init());
    curl_easy_setopt(curl.get(), CURLOPT_URL, (url + "/patroni").c_str());
    curl_easy_setopt(curl.get(), CURLOPT_PROXY, "");
    curl_easy_setopt(curl.get(), CURLOPT_TIMEOUT, kPatience);
    curl_easy_setopt(curl.get(), CURLOPT_WRITEFUNCTION, ignore_body);
    long status = 0;
    return curl_easy_perform(curl.get()) == CURLE_OK &&
           curl_easy_getinfo(curl.get(), CURLINFO_RESPONSE_CODE, &status) == CURLE_OK && status == 200;
}

} // namespace

std::string find_patroni(const std::vector<std::string> &hosts) {
    std::string urls;
    for (const std::string &host : std::set(hosts.begin(), hosts.end())) {
        const std::string url = "http://" + host_and_port(host, kPatroniPort);
        if (!host.starts_with('/') && answers(url)) {
            urls += (urls.empty() ? "patroni:" : ",") + url;
        }
    }
    return urls;
}

} // namespace pgbalancer
