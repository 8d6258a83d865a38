// connection_record.h: describes a worker's own clients and server connections for a survey (ipc/survey.h).
#pragma once

#include "ipc/survey.h"

namespace pgbalancer {

class ServerConnection;
class Session;

ListedConnection record_of(const Session &session);
ListedConnection record_of(ServerConnection &server);

} // namespace pgbalancer
