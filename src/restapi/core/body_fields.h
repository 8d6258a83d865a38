// body_fields.h: reads and validates the members of a request's JSON object. Pure.
//
// Only the first problem is reported to the caller. An invalid member yields a default value.
#pragma once

#include "common/json.h"
#include "restapi/http/http_message.h"

#include <optional>
#include <set>
#include <string>
#include <string_view>

namespace pgbalancer {

class BodyFields {
  public:
    explicit BodyFields(const HttpRequest &request);

    // These return nullopt (flag: false) if the member is missing, null or invalid.
    std::optional<double> number(const char *name, double min, double max);
    std::optional<int> integer(const char *name, int min, int max);
    bool flag(const char *name);
    std::optional<std::string> text(const char *name);
    // Reads an RFC 3339 time with a time zone, and returns microseconds since the Unix epoch.
    std::optional<int64_t> time(const char *name);
    // A missing member becomes a problem(). The value returned in that case must not be used.
    double required_number(const char *name, double min, double max);
    std::string required_text(const char *name);
    bool required_flag(const char *name);

    // Returns the first problem recorded so far. Unlike problem(), this accepts unknown members.
    std::optional<HttpResponse> syntax_problem() { return problem_; }
    // Returns the error response for the first problem, or else for a member that was never read; nullopt if none.
    std::optional<HttpResponse> problem();
    const Json &object() const { return object_; }
    // Records a problem: the member has the right type, but an invalid value.
    void complain(const char *name, const std::string &what);

  private:
    Json take(const char *name);
    void require(const char *name);

    Json object_;
    std::set<std::string, std::less<>> known_;
    std::optional<HttpResponse> problem_;
};

} // namespace pgbalancer
