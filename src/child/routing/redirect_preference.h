// redirect_preference.h: where the redirect preference lists send a session's reads.
//
// The worker builds this from its Config at startup and at each reload, and asks it once per session, at login. Pure;
// allocates.
#pragma once

#include "child/routing/router.h"
#include "common/pattern.h"
#include "config/config.h"

#include <string_view>
#include <vector>

namespace pgbalancer {

class RedirectPreferences {
  public:
    explicit RedirectPreferences(const Config &config);

    // The app_name list has priority over the database list, and that over the user list. In each list, the first
    // pattern that matches the whole name wins. `app_name` is the value from the startup packet.
    [[nodiscard]] RedirectTarget target_for(std::string_view user, std::string_view database,
                                            std::string_view app_name) const;

  private:
    struct Entry {
        Pattern pattern;
        RedirectTarget target;
    };
    static std::vector<Entry> compiled(const std::vector<RedirectEntry> &list);
    static const RedirectTarget *find(const std::vector<Entry> &list, std::string_view name);

    std::vector<Entry> by_user_;
    std::vector<Entry> by_database_;
    std::vector<Entry> by_app_name_;
};

} // namespace pgbalancer
