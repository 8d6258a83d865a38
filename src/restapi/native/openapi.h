// openapi.h: the OpenAPI 3.1 description of the API: paths from the route table, schemas from
// static/openapi-schemas.json.
#pragma once

#include "common/json.h"

namespace pgbalancer {

Json describe_api();

} // namespace pgbalancer
