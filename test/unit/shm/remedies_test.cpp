#include "shm/names.h"
#include "shm/remedies.h"

#include <filesystem>
#include <fmt/core.h>
#include <fstream>
#include <string>

#include "unit/test.h"

using namespace pgbalancer;

namespace {

TEST(every_routing_reason_and_pin_reason_has_a_row) {
    for (size_t i = 0; i < kRouteReasons; i++) {
        assert_false(remedy_for(Occurrence::on_primary, route_reason_text(static_cast<RouteReason>(i))).name.empty());
    }
    for (const std::string_view name : kPinReasonNames) {
        assert_false(remedy_for(Occurrence::pin, name).name.empty());
    }
}

TEST(the_manual_has_the_same_remedies) {
    std::string wanted;
    for (const Remedy &row : all_remedies()) {
        wanted += row.change.empty() ? "" : fmt::format("| `{}` | {} | {} |\n", row.name, row.change, row.risk);
    }
    std::ifstream manual(std::filesystem::path(__FILE__).parent_path() / "../../../doc/dev/REMEDIES.md");
    std::string found;
    for (std::string line; std::getline(manual, line);) {
        std::erase(line, '\\');
        found += line.starts_with("| `") ? line + "\n" : "";
    }
    assert_string_equal(found.c_str(), wanted.c_str());
}

} // namespace
