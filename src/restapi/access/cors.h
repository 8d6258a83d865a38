// cors.h: decides which web pages of other origins may use the API (Fetch standard, "HTTP CORS protocol"). Pure.
#pragma once

#include "config/config.h"
#include "restapi/http/http_message.h"

#include <string_view>

namespace pgbalancer {

// Whether the comma-separated list contains exactly this origin. '*' does not count as a match.
bool names_origin(std::string_view list, std::string_view origin);

// Adds CORS headers to a response, if the configuration allows the origin of the request.
void add_cors_headers(const Config &config, const HttpRequest &request, HttpResponse &response);

} // namespace pgbalancer
