// http_client.h: one HTTP connection to pgbalancer, kept open between requests; a wrapper around libcurl. Blocks.
//
// Follows no redirects and uses no proxy, so that the token reaches only the intended address.
#pragma once

#include "bctl/failure.h"
#include "bctl/settings.h"

#include <chrono>
#include <memory>
#include <string>
#include <string_view>

namespace pgbalancer::bctl {

struct HttpRequest {
    const char *method = "GET";
    std::string path; // starts with a slash; percent-encoded
    std::string body = {};
    std::chrono::milliseconds timeout{30000};
    std::string last_event_id = {}; // set when resuming an event stream
    std::string instance = {};      // the pgbalancer that must answer; empty accepts any
};

struct HttpAnswer {
    long status = 0;
    std::string body;
};

// A longer response is aborted with an error.
inline constexpr size_t kMaxAnswerBytes = 32 * 1024 * 1024;

// Percent-encodes text for a path: every byte except letters, digits and -._~ becomes %XX.
std::string path_segment(std::string_view text);

class HttpClient {
  public:
    class Reader {
      public:
        // Receives the next piece of a streamed body. Returns false to stop the stream.
        virtual bool on_data(std::string_view data) = 0;

      protected:
        ~Reader() = default;
    };

    explicit HttpClient(const Settings &settings);
    ~HttpClient();
    HttpClient(const HttpClient &) = delete;
    HttpClient &operator=(const HttpClient &) = delete;

    Attempt<HttpAnswer> send(const HttpRequest &request);
    // Passes the body of a 200 response to `reader` as it arrives. For any other status, the result holds the body.
    Attempt<HttpAnswer> stream(const HttpRequest &request, Reader &reader);

  private:
    struct Impl;
    std::unique_ptr<Impl> impl_;
};

} // namespace pgbalancer::bctl
