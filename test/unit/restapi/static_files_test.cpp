// The dashboard as it is in the binary: whole, and nothing from elsewhere.
#include "restapi/native/native_api.h"

#include <algorithm>
#include <cstring>
#include <string>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;

// What stands between `before` and the next `after`, each time.
std::vector<std::string> between(std::string_view text, std::string_view before, char after) {
    std::vector<std::string> found;
    for (size_t at = text.find(before); at != std::string_view::npos; at = text.find(before, at + 1)) {
        const size_t start = at + before.size();
        found.emplace_back(text.substr(start, text.find(after, start) - start));
    }
    return found;
}

TEST(everything_named_is_there) {
    const std::string_view page = find_static_file("index.html")->content;
    size_t named = 0;
    for (const char *attribute : {"href=\"ui/", "src=\"ui/"}) {
        for (const std::string &name : between(page, attribute, '"')) {
            named++;
            if (find_static_file(name) == nullptr) {
                fail_msg("%s", name.c_str());
            }
        }
    }
    assert_true(named >= 4);
    // Modules name each other; each is reached from the first.
    std::vector<std::string> modules = {"main.mjs"};
    for (size_t i = 0; i < modules.size(); i++) {
        const StaticFile *file = find_static_file(modules[i]);
        if (file == nullptr) {
            fail_msg("%s", modules[i].c_str());
        }
        for (const std::string &name : between(file->content, "from './", '\'')) {
            if (std::ranges::find(modules, name) == modules.end()) {
                modules.push_back(name);
            }
        }
        // Data becomes text, never markup, and nothing is loaded from outside.
        for (const char *word : {"innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "eval(", "https:"}) {
            if (file->content.find(word) != std::string_view::npos) {
                fail_msg("%s in %s", word, modules[i].c_str());
            }
        }
    }
    assert_true(modules.size() > 5);
}
