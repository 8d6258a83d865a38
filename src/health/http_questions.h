// http_questions.h: sends the same HTTP GET request to several servers in parallel, on the event loop. An owning
// wrapper around libcurl.
//
// Follows no redirects and uses no proxy, so that the password reaches only the configured address. Health process
// only.
#pragma once

#include "common/event_loop.h"
#include "common/result.h"

#include <chrono>
#include <memory>
#include <string>
#include <vector>

namespace pgbalancer {

struct HttpAccess {
    std::string user;
    std::string password;
    std::string ca_file; // if empty, the system's CA certificates are used
};

class HttpQuestions {
  public:
    class Owner {
      public:
        // Receives the body of a 200 response, or an error. `server` indexes the URL list. May call ask() or stop().
        virtual void on_http_answer(size_t server, Result<std::string> body) = 0;

      protected:
        ~Owner() = default;
    };

    // Both arguments must outlive this object.
    HttpQuestions(EventLoop &loop, Owner &owner);
    ~HttpQuestions();
    HttpQuestions(const HttpQuestions &) = delete;
    HttpQuestions &operator=(const HttpQuestions &) = delete;

    // Cancels pending requests and starts new ones. Each URL yields an answer or an error within `timeout`.
    void ask(const std::vector<std::string> &urls, const HttpAccess &access, std::chrono::milliseconds timeout);
    void stop();

  private:
    struct Impl;
    std::unique_ptr<Impl> impl_;
};

} // namespace pgbalancer
