// api_client.h: one HTTP connection to pgbalancer, kept open between requests; a wrapper around libcurl. Blocks.
//
// Follows no redirects and uses no proxy, so that the token reaches only the intended address.
#pragma once

#include "bctl/command_line.h"
#include "bctl/settings.h"
#include "common/json.h"

#include <chrono>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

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

// PART
// an incremental parser for server-sent events (HTML standard, 9.2.6). Pure.

class EventStream {
  public:
    // Returns the data of each event that these bytes complete. An event longer than 1 MiB is dropped.
    std::vector<std::string> push(std::string_view bytes);
    // The ID of the last complete event, or else the ID at which the stream began. Empty if unknown.
    const std::string &last_id() const { return last_id_; }

  private:
    void end_line(std::vector<std::string> &events);

    std::string line_;
    std::string data_;
    std::string id_;
    std::string last_id_;
    bool after_cr_ = false;
};

// PART
// bctl's client for the REST API. Sends and receives JSON, and turns refusals into Failures. Blocks.

// Parses a JSON object or array. Anything else fails with not_understood.
Attempt<Json> parse_response(std::string_view text);

// Returns the response's JSON, or a Failure. A status of 300 or above is a failure unless it equals `also_good`. Pure.
Attempt<Json> read_answer(const HttpAnswer &answer, long also_good = 0);

// The Unix-domain socket to retry a change on, when rest_api_local_changes requires pgbalancer to see our account.
struct OwnersPlace {
    std::string socket;
    std::string instance; // identifies the pgbalancer that named the socket
};
// Returns the socket that a 403 response names, or nullopt if it names no acceptable one. Pure.
std::optional<OwnersPlace> read_place(const HttpAnswer &refusal);

class ApiClient {
  public:
    explicit ApiClient(const Settings &settings) : settings_(settings), http_(settings) {}

    const Settings &settings() const { return settings_; }

    // `path` is relative to /api/v1/.
    Attempt<Json> get(const std::string &path, long also_good = 0);
    // `method` is POST, PATCH or DELETE.
    Attempt<Json> change(const char *method, const std::string &path, const Json &body = {});
    // Streams the events after `last_event_id`, or the events from now on if it is empty.
    Attempt<Ok> stream(const std::string &path, HttpClient::Reader &reader, const std::string &last_event_id);

  private:
    Settings settings_;
    HttpClient http_;
};

} // namespace pgbalancer::bctl
