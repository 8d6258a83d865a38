// What becomes of an operation when another pgbalancer leads.
#include "main/operation_policy.h"

#include "unit/test.h"

using namespace pgbalancer;

AgreedOperation operation(OperationKind kind, bool asked, int attempt = 1) {
    AgreedOperation left;
    left.peer = 1;
    left.asked = asked;
    left.attempt = attempt;
    left.shown.id = 7;
    left.shown.kind = kind;
    left.shown.node = 2;
    left.shown.old_primary = 0;
    return left;
}

AgreedOperation over() {
    AgreedOperation left = operation(OperationKind::recovery, true);
    left.shown.state = OperationState::succeeded;
    return left;
}

AgreedOperation promising() {
    AgreedOperation left = operation(OperationKind::recovery, true);
    left.promised = 0;
    return left;
}

TEST(operations) {
    const AgreedOperation recovery = operation(OperationKind::recovery, true);
    const LegacySituation leads{.leads = true, .self = 0, .primary = 0};
    const LegacySituation was_lost{.leads = true, .self = 1, .primary = 0};
    struct Case {
        const char *what;
        AgreedOperation left;
        LegacySituation now;
        LegacyStep step;
        const char *why;
    };
    const Case cases[] = {
        {"nothing has ever been", {}, leads, LegacyStep::none, ""},
        {"it is over", over(), leads, LegacyStep::none, ""},
        {"it is another one's to say", recovery, {.self = 0, .primary = 0}, LegacyStep::none, ""},
        {"a recovery", recovery, leads, LegacyStep::anew,
         "pgbalancer 1, which ran the operation, is no longer the leader: starting the recovery again"},
        {"its process goes on, and nobody leads yet",
         recovery,
         {.self = 1, .primary = 0, .at_work = true},
         LegacyStep::keep,
         ""},
        {"its process goes on, and this one leads again",
         recovery,
         {.leads = true, .self = 1, .primary = 0, .at_work = true},
         LegacyStep::keep,
         ""},
        {"its process has gone", recovery, was_lost, LegacyStep::anew,
         "this pgbalancer briefly lost the leadership: starting the recovery again"},
        {"another one has taken it on, and this one's process goes on",
         recovery,
         {.self = 2, .primary = 0, .at_work = true},
         LegacyStep::none,
         ""},
        {"the primary is lost, too",
         recovery,
         {.leads = true, .self = 0},
         LegacyStep::conclude,
         "pgbalancer 1, which ran the operation, is no longer the leader, and there is no primary to recover from"},
        {"the server was promoted meanwhile",
         recovery,
         {.leads = true, .self = 0, .primary = 2},
         LegacyStep::conclude,
         "pgbalancer 1, which ran the operation, is no longer the leader, and there is no primary to recover from"},
        {"a promotion comes first", promising(), leads, LegacyStep::conclude,
         "pgbalancer 1, which ran the operation, is no longer the leader, and there is no primary to recover from"},
        {"it costs everybody the lead", operation(OperationKind::recovery, true, 5), leads, LegacyStep::conclude,
         "pgbalancer 1, which ran the operation, is no longer the leader, and the recovery was already started 5 "
         "times; pgbalancer gives up, so request the recovery again"},
        {"nobody has asked for it", operation(OperationKind::recovery, false), leads, LegacyStep::conclude,
         "pgbalancer 1, which ran the operation, is no longer the leader"},
        {"a switchover", operation(OperationKind::switchover, true), leads, LegacyStep::conclude,
         "pgbalancer 1, which ran the operation, is no longer the leader"},
        {"a restart", operation(OperationKind::restart, true), leads, LegacyStep::conclude,
         "pgbalancer 1, which ran the operation, is no longer the leader"},
    };
    for (const Case &c : cases) {
        const LegacyDecision decision = decide_legacy(c.left, c.now);
        if (decision.step != c.step || decision.why != c.why) {
            fail_msg("%s: step %d, \"%s\"", c.what, static_cast<int>(decision.step), decision.why.c_str());
        }
    }
}
