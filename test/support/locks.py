"""The locks that open transactions hold at a server."""

import psycopg

# A row lock is only in its row, but it needs a ROW SHARE lock on the table and a transaction ID.
# ACCESS SHARE locks are left out: a plain read that runs outside its transaction keeps none (doc/DIFFERENCES.md, "Transactions").
# Whether a predicate lock covers a tuple, a page or the table depends on where the rows lie, which differs between two databases.
LASTING_LOCKS = """
SELECT array_agg(DISTINCT concat_ws(' ', CASE l.mode WHEN 'SIReadLock' THEN 'predicate' ELSE l.locktype END, c.relname, l.objid, l.mode))
  FROM pg_locks l JOIN pg_stat_activity a USING (pid) LEFT JOIN pg_class c ON c.oid = l.relation
 WHERE a.datname = current_database() AND a.state LIKE 'idle in transaction%' AND l.mode <> 'AccessShareLock'
   AND (l.locktype IN ('advisory', 'transactionid') OR c.relkind IN ('r', 'v') AND c.relpersistence <> 't' AND c.oid >= 16384)
 GROUP BY pid
"""


def lasting_locks(connection: psycopg.Connection) -> list[list[str]]:
    """For each idle transaction of the connection's database that holds locks: their kinds, tables or keys, and modes."""
    return sorted(locks for (locks,) in connection.execute(LASTING_LOCKS))
