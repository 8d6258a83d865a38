// new_relations.h: the relations that a running script, such as pg_restore or a migration, has just created.
//
// No application uses such a relation yet, so its schema changes need no attempts (schema_change.h). A relation is new
// for ten seconds, until its session pauses, or until a statement links it to another relation. A wrong guess only lets
// a statement wait for its lock as on a direct connection. One object per worker.
#pragma once

#include "child/server/borrower.h"
#include "common/event_loop.h"
#include "sql/classification.h"

#include <cstdint>
#include <map>
#include <string>
#include <vector>

namespace pgbalancer {

class ServingWorker;
class Session;

class NewRelations {
  public:
    // Called when DDL is sent.
    void note_ddl(Session &session, const Classification &what);
    // Whether the statement can lock no other relations than new ones of this session.
    bool are_all_new(const Session &session, const Classification &what) const;

  private:
    struct Script {
        SessionId session;
        std::map<std::string, int64_t> created_ms = {};
    };

    void on_timer();

    ServingWorker *worker_ = nullptr;
    std::vector<Script> scripts_;
    TimerEvent timer_;
};

} // namespace pgbalancer
