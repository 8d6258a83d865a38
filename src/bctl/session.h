// session.h: one run of bctl: its API client and its output.
//
// Standard output gets only the requested data, so that it can be piped; messages go to standard error. A response is
// printed completely or, if it has an unexpected form, not at all.
#pragma once

#include "bctl/api_client.h"
#include "bctl/command_line.h"
#include "bctl/fields.h"

#include <span>
#include <string>

namespace pgbalancer::bctl {

class Session {
  public:
    Session(const Settings &settings, Format format);

    ApiClient &api() { return api_; }
    bool prints_json() const { return format_ == Format::json; }
    Look look() const;

    // Prints the array `member` of a response, one line per element. With the format json, prints the whole response.
    ExitCode show_rows(const Attempt<Json> &answer, const char *member, std::span<const Field> fields);
    ExitCode show_record(const Attempt<Json> &answer, std::span<const Field> fields);
    // Prints the `message` of the response to a change.
    ExitCode show_outcome(const Attempt<Json> &answer);

    ExitCode print(const std::string &text);
    ExitCode print(const Attempt<std::string> &text) { return text ? print(*text) : fail(text.error()); }
    ExitCode fail(const Failure &failure);

  private:
    ApiClient api_;
    Format format_;
    bool colour_;
};

} // namespace pgbalancer::bctl
