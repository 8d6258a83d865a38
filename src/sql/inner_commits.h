// inner_commits.h: recognizes statements that run as several transactions, or outside any transaction. Pure.
#pragma once

#include <pg_query/pg_query.pb-c.h>

namespace pgbalancer {

// Whether the statement may have committed work before it fails (Classification::commits_inside). The answer is
// cautious: every REINDEX counts, although a plain REINDEX of an unpartitioned table is one transaction.
bool commits_inside(const PgQuery__Node &node);

} // namespace pgbalancer
