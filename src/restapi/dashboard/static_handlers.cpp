#include "restapi/dashboard/static_handlers.h"

#include "restapi/dashboard/static_files.h"
#include "restapi/http/responses.h"

#include <algorithm>

namespace pgbalancer {

namespace {

std::string_view type_of(std::string_view name) {
    static constexpr std::pair<std::string_view, std::string_view> kTypes[] = {
        {".html", "text/html; charset=utf-8"}, {".mjs", "text/javascript; charset=utf-8"},
        {".css", "text/css; charset=utf-8"},   {".svg", "image/svg+xml"},
        {".json", "application/json"},
    };
    for (const auto &[ending, type] : kTypes) {
        if (name.ends_with(ending)) {
            return type;
        }
    }
    return "application/octet-stream";
}

Reply serve(std::string_view name) {
    const StaticFile *file = find_static_file(name);
    if (file == nullptr) {
        return error_response(404, "not_found", "there is no such file");
    }
    // These headers forbid loading from or sending to other origins, and forbid showing the page in a frame.
    return HttpResponse{.content_type = std::string(type_of(name)),
                        .body = std::string(file->content),
                        .headers = {{"Content-Security-Policy",
                                     "default-src 'self'; img-src 'self' data:; base-uri 'none'; form-action 'none'; "
                                     "frame-ancestors 'none'"},
                                    {"Referrer-Policy", "no-referrer"}}};
}

} // namespace

const StaticFile *find_static_file(std::string_view name) {
    const auto files = static_files();
    const auto found = std::ranges::find(files, name, &StaticFile::name);
    return found == files.end() ? nullptr : &*found;
}

Reply get_dashboard(Api &, ApiCall &) { return serve("index.html"); }

Reply get_dashboard_file(Api &, ApiCall &call) { return serve(call.arguments[0]); }

} // namespace pgbalancer
