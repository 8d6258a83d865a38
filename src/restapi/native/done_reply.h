// done_reply.h: the standard success response, which carries the supervisor's message.
#pragma once

#include "restapi/core/supervisor_requests.h"
#include "restapi/http/responses.h"

namespace pgbalancer {

inline Reply done_reply(ApiCall &, const AnswerBody &answer) {
    return json_response(Json::object({{"status", "success"}, {"message", text_of(answer)}}));
}

} // namespace pgbalancer
