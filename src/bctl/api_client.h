// api_client.h: bctl's client for the REST API. Sends and receives JSON, and turns refusals into Failures. Blocks.
#pragma once

#include "bctl/failure.h"
#include "bctl/http_client.h"
#include "common/json.h"

#include <optional>
#include <string>

namespace pgbalancer::bctl {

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
