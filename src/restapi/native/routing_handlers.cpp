// Handler for routing/tables, which lists the tables that keep reads on the primary.
#include "restapi/native/handlers.h"

#include "common/number_text.h"
#include "restapi/core/api.h"
#include "restapi/http/responses.h"

namespace pgbalancer {

Reply get_routing_tables(Api &api, ApiCall &call) {
    const auto limit = parse_number<size_t>(call.request.parameter("limit").value_or("20"));
    if (!limit || *limit == 0) {
        return error_response(400, "invalid_parameter", "limit must be a whole number above 0");
    }
    const std::vector<NamedCount> all = api.shared().counts(Counted::held_reads);
    Json tables = Json::array();
    for (size_t i = 0; i < all.size() && i < *limit; i++) {
        tables.add(Json::object({{"database", all[i].database},
                                 {"table", all[i].name.empty() ? Json() : Json(all[i].name)},
                                 {"reads", all[i].count}}));
    }
    return json_response(Json::object({{"tables", std::move(tables)}, {"total", all.size()}}));
}

} // namespace pgbalancer
