// helios_face.h: HeliosProxy's admin API, at rest_api_helios_port, for tools and scripts that were written for it.
#pragma once

#include "common/json.h"
#include "restapi/core/route.h"

#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

const Face &helios_face();

// PART
// the handlers of the route table in helios_face.cpp, grouped by source file.

// helios_health.cpp
Reply get_helios_health(Api &api, ApiCall &call);
Reply get_helios_ready(Api &api, ApiCall &call);
Reply get_helios_live(Api &api, ApiCall &call);

// helios_nodes.cpp
Reply get_helios_nodes(Api &api, ApiCall &call);
Reply get_helios_node(Api &api, ApiCall &call);
Reply post_helios_enable(Api &api, ApiCall &call);
Reply post_helios_disable(Api &api, ApiCall &call);

// helios_status.cpp
Reply get_helios_config(Api &api, ApiCall &call);
Reply get_helios_metrics(Api &api, ApiCall &call);
Reply get_helios_prometheus(Api &api, ApiCall &call);
Reply get_helios_sessions(Api &api, ApiCall &call);
Reply get_helios_pools(Api &api, ApiCall &call);
Reply get_helios_version(Api &api, ApiCall &call);

// helios_sql.cpp
Reply post_helios_sql(Api &api, ApiCall &call);

// PART
// converts the `params` of POST /api/sql to the text values that the server receives.
//
// jansson reads a number into a double or a 64-bit integer, which hold fewer digits than PostgreSQL's numeric. So the
// numbers are taken out of the body before it is parsed, and passed on as the client wrote them. Pure.

class SqlParameters {
  public:
    // `body` must outlive this object.
    explicit SqlParameters(std::string_view body);

    // Returns the body with each number replaced by its index. The result is valid JSON exactly if the original is.
    std::string take_indexed_body() { return std::move(indexed_); }
    // Returns the text for `value`, which is a part of the parsed indexed body. nullopt stands for SQL NULL.
    std::optional<std::string> text_of(const Json &value) const;

  private:
    std::string_view number_at(const Json &index) const;
    void append_json(std::string &out, const Json &value) const;

    std::string indexed_;
    std::vector<std::string_view> numbers_;
};

} // namespace pgbalancer
