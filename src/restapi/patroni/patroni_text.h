// patroni_text.h: helpers of the Patroni face: request bodies as Patroni's tools send them, and plain text responses.
// Pure.
#pragma once

#include "common/json.h"
#include "restapi/core/api_call.h"

#include <chrono>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

// Responds as text/plain, so that a member name in the text is never interpreted as markup.
HttpResponse text_response(int status, std::string_view text);

// How long a request waits for an operation. This is long because operations always end, and a client can disconnect.
inline constexpr std::chrono::hours kLongestOperation{24};

// read_object() parses the body as a JSON object. It ignores Content-Type, because curl -d declares a form.
enum class BodyNeed : uint8_t { required, optional };
Result<Json, HttpResponse> read_object(const HttpRequest &request, BodyNeed need);

// Reads members of a request's JSON object. A missing or null member yields nullopt or false.
class BodyReader {
  public:
    explicit BodyReader(const Json &object) : object_(object) {}

    std::optional<std::string> text(const char *name);
    // Returns true for true, "on", 1 and the like, as Patroni does.
    bool flag(const char *name) const;
    // The error message if text() met a member that is neither a string nor an integer; otherwise empty.
    const std::string &problem() const { return problem_; }

  private:
    const Json &object_;
    std::string problem_;
};

// A parsed schedule time, or the HTTP status and message that reject it.
struct ScheduledTime {
    int64_t at_us = 0;
    int status = 0; // 0 if the time is valid
    std::string problem = {};
};
ScheduledTime read_schedule(std::string_view text, std::string_view action, int64_t now_us);

// Parses "90", "90s", "5min" or "1h" as whole seconds, from 1 second to 30 days. Returns nullopt otherwise.
std::optional<uint32_t> read_seconds(std::string_view text);

} // namespace pgbalancer
