// The queries whose rows read_function_row() understands (child/state/function_watch.h). Rows are (kind, name, value):
//
//   functions      name is a digest that changes with every function, trigger, view, rule, policy, cascading
//                  foreign key and partition
//   login trigger  the database has a login trigger; value 'keeps' if its function is of the kind `keeps`
//   sets           a setting with a dot in its name that some function, view or default sets
//   keeps          a function or relation that leaves state which no probe can find, such as a setting whose name is
//                  computed; value 'w' if only writing the relation leaves that state
//   loads          a function or relation that may load a library and change one of that library's settings
//
// The queries take no lock on users' tables: stored expressions are searched as they are stored, not printed as SQL.
// Patterns are dollar-quoted because the connection may have standard_conforming_strings = off.

#include "sql/function_check_query.h"

namespace pgbalancer {

namespace {

// Temporary objects are left out: only their own session can use them, and some applications create them constantly.
// OIDs: 1255 is pg_proc, 1259 pg_class, 2615 pg_namespace; functions 1646 to 1653 perform foreign key actions. Keep
// this query short: the catalog query follows it, and pg_stat_activity shows only the first kilobyte of both.
constexpr std::string_view kDigestQuery = R"sql(
SET LOCAL statement_timeout TO 0; SET LOCAL jit TO off; SET LOCAL search_path TO pg_catalog, pg_temp;
SELECT 'functions', concat(count(*), ' ', sum(version::text::bigint)), ''
FROM (SELECT xmin, 1255::oid, oid FROM pg_proc WHERE oid >= 16384
  UNION ALL SELECT xmin, 1259::oid, tgrelid FROM pg_trigger WHERE NOT tgisinternal OR tgfoid BETWEEN 1646 AND 1653
  UNION ALL SELECT xmin, 1259::oid, inhrelid FROM pg_inherits
  UNION ALL SELECT xmin, 1259::oid, ev_class FROM pg_rewrite WHERE oid >= 16384
  UNION ALL SELECT xmin, 1259::oid, polrelid FROM pg_policy
  UNION ALL SELECT xmin, 0::oid, oid FROM pg_event_trigger) v(version, class, object)
WHERE (class, object) NOT IN (SELECT classid, objid FROM pg_depend
  WHERE refclassid = 2615 AND refobjid = ANY (ARRAY(SELECT oid FROM pg_namespace WHERE nspname ~ '^pg_temp_')));)sql";

// OIDs in this query: languages 12 and 13 are internal and C; function 2078 is set_config().
constexpr std::string_view kDetailsQuery = R"sql(
WITH RECURSIVE
-- The parts of a relation that run code, and whether they do so only when it is written.
part(class, object, relation, writes, tree) AS NOT MATERIALIZED (
  SELECT 'pg_trigger'::regclass::oid, oid, tgrelid, true, tgqual::text FROM pg_trigger WHERE NOT tgisinternal
  UNION ALL SELECT 'pg_attrdef'::regclass::oid, oid, adrelid, true, adbin::text FROM pg_attrdef
  UNION ALL SELECT 'pg_constraint'::regclass::oid, oid, conrelid, true, conbin::text FROM pg_constraint WHERE contype = 'c'
  UNION ALL SELECT 'pg_rewrite'::regclass::oid, oid, ev_class, ev_type <> '1', ev_action::text FROM pg_rewrite WHERE oid >= 16384
  UNION ALL SELECT 'pg_policy'::regclass::oid, oid, polrelid, false, concat(polqual, polwithcheck) FROM pg_policy
),
-- The texts of functions. A call of set_config() in a stored expression gets a text, too: it has the name as bytes.
code(class, object, name, writes, text) AS MATERIALIZED (
  SELECT 'pg_proc'::regclass::oid, oid, proname, false, prosrc FROM pg_proc WHERE oid >= 16384 AND prolang > 13
  UNION ALL
  SELECT s.class, s.object, s.name, s.writes,
         concat('set_config(', (SELECT quote_literal(string_agg(chr(greatest(byte::int, 1)), ''))
                                  FROM unnest((string_to_array(m[1], ' '))[5:]) byte), ',')
    FROM (SELECT 'pg_class'::regclass::oid, p.relation, (SELECT relname FROM pg_class WHERE oid = p.relation), p.writes, p.tree
            FROM part p WHERE strpos(p.tree, ':funcid 2078 ') > 0
          UNION ALL
          SELECT 'pg_proc'::regclass::oid, oid, proname, false, to_jsonb(f.*) ->> 'prosqlbody'
            FROM pg_proc f WHERE oid >= 16384 AND prosrc = ''
          UNION ALL
          SELECT 'pg_proc'::regclass::oid, oid, proname, false, proargdefaults::text
            FROM pg_proc WHERE oid >= 16384 AND proargdefaults IS NOT NULL) s(class, object, name, writes, tree),
         regexp_matches(s.tree, $r$:funcid 2078 [^{]*\{(?:CONST [^[}]*\[ ([-0-9 ]*) \])?$r$, 'g') m
),
library(object, name) AS MATERIALIZED (
  SELECT oid, proname FROM pg_proc
   WHERE oid >= 16384 AND prolang = 13 AND provolatile = 'v' AND 'internal'::regtype <> ALL (proargtypes)
     AND probin !~ 'pgcrypto|uuid-ossp'
),
-- Two indexes of the functions' texts, each built when it is first used. They are jsonb objects, so that a lookup costs
-- the same with any plan. A word consists of letters, digits, underscores and characters that are not ASCII.
source(object, text, writes) AS NOT MATERIALIZED (
  SELECT oid, lower(lower(prosrc) COLLATE "default") COLLATE "C", prosrc ~* 'insert|update|delete|merge|truncate'
    FROM pg_proc WHERE oid >= 16384 AND prolang > 13 OFFSET 0
),
-- word: the functions that have it before a parenthesis
calls(index) AS MATERIALIZED (
  SELECT jsonb_object_agg(word, functions)
    FROM (SELECT word, array_agg(object)::text
            FROM source, LATERAL (SELECT DISTINCT m[1] FROM regexp_matches(text, $r$((?:\w|[^\x01-\x7f])+)"?\s*\($r$, 'g') m) w(word)
           GROUP BY word) e(word, functions)
),
-- word: [how many functions have it, these functions, those of them that may write]. Every function has the empty word.
words(index) AS MATERIALIZED (
  SELECT jsonb_object_agg(word, entry)
    FROM (SELECT word, jsonb_build_array(count(*), array_agg(object)::text, (array_agg(object) FILTER (WHERE writes))::text)
            FROM source, LATERAL (SELECT DISTINCT * FROM regexp_split_to_table(' ' || text, $r$[\x01-/:-@[-^`{-\x7f]+$r$)) w(word)
           GROUP BY word) e(word, entry)
),
-- What keeps state or loads a library, and whatever calls that. A row with object 0 stands for a name: many schemas may
-- have the same name, and the texts that use it are looked up once. Scalar subqueries and OFFSET 0 keep the planner from
-- joining a whole catalog for each row.
reach(kind, class, object, name, writes) AS (
  (SELECT 'keeps', class, object, name, writes FROM code
    WHERE text ~* 'set_config|execute|setseed|dblink_connect'
      AND (-- The name is no plain literal, and the last argument is not "true".
           text ~* $r$set_config"?\s*\((?!\s*'+[^'|%]*'+\s*(?:::\s*\w+\s*)?,)(?!(?:[^()]|\((?:[^()]|\([^()]*\))*\))*,\s*true\s*\))$r$
        OR text ~* $r$\mexecute\s+(?:format\s*\(\s*)?'\s*set\s+(?:session\s+)?[\w."]*(?:%|'\s*\|\|)$r$
        OR text ~* $r$\msetseed\s*\($r$
        OR text ~* $r$\mdblink_connect$r$ AND text !~* 'dblink_disconnect')
   UNION ALL
   SELECT 'loads', 'pg_proc'::regclass::oid, object, name, false FROM library WHERE name ~* 'set|enable|disable|config')
  UNION
  SELECT r.kind, caller.*
    FROM reach r, LATERAL (
      SELECT r.class, 0::oid, r.name, r.writes
      UNION ALL
      -- A name that is no plain word is searched in the texts that have its rarest word.
      SELECT 'pg_proc'::regclass::oid, f, (SELECT proname FROM pg_proc WHERE oid = f), false
        FROM (SELECT lower(lower(r.name) COLLATE "default") COLLATE "C", r.name ~ $r$^(?:\w|[^\x01-\x7f])+$$r$
               WHERE r.object = 0 OFFSET 0) n(name, plain),
             unnest(CASE WHEN plain AND r.class = 'pg_proc'::regclass THEN (TABLE calls) ->> n.name
                         ELSE (TABLE words) #>> ARRAY[(SELECT word FROM regexp_split_to_table(n.name, $r$[\x01-/:-@[-^`{-\x7f]+$r$) word
                                                        ORDER BY (TABLE words) #> ARRAY[word, '0'] NULLS FIRST LIMIT 1),
                                                      CASE WHEN r.writes THEN '2' ELSE '1' END]
                    END::oid[]) f
       WHERE plain OR (SELECT prosrc FROM pg_proc WHERE oid = f)
                      ~* concat($r$(?<!\w)$r$, regexp_replace(r.name, $r$\W+$r$, $r$\\W+$r$, 'g'),
                                CASE WHEN r.class = 'pg_proc'::regclass THEN $r$"?\s*\($r$ ELSE $r$(?!\w)$r$ END)
      UNION ALL
      SELECT o.*
        FROM (SELECT classid, objid FROM pg_depend
               WHERE r.object <> 0 AND refclassid = r.class AND refobjid = r.object OFFSET 0) d, LATERAL (
          SELECT d.classid, oid, proname, false FROM pg_proc WHERE d.classid = 'pg_proc'::regclass AND oid = d.objid
          UNION ALL
          SELECT 'pg_class'::regclass::oid, p.relation, (SELECT relname FROM pg_class WHERE oid = p.relation), p.writes OR r.writes
            FROM part p WHERE p.class = d.classid AND p.object = d.objid
          OFFSET 0) o
      UNION ALL
      SELECT r.class, inhparent, (SELECT relname FROM pg_class WHERE oid = inhparent), r.writes
        FROM pg_inherits WHERE r.class = 'pg_class'::regclass AND inhrelid = r.object
    ) caller
)
SELECT 'login trigger', '',
       CASE WHEN evtfoid IN (SELECT object FROM reach WHERE kind = 'keeps' AND class = 'pg_proc'::regclass) THEN 'keeps' ELSE '' END
  FROM pg_event_trigger WHERE evtevent = 'login' AND evtenabled <> 'D'
UNION SELECT kind, name::text, CASE WHEN writes THEN 'w' ELSE '' END FROM reach WHERE name IS NOT NULL
UNION SELECT 'loads', name::text, '' FROM library
UNION SELECT 'sets', lower(replace(m[1], '"', '') COLLATE "C"), ''
        FROM code, regexp_matches(text, $r$(?:set_config"?\s*\(\s*'+|\mset\s+(?:session\s+)?)("?(?![\d$])(?:[\w$]|[^\x01-\x7f])+"?(?:\."?(?![\d$])(?:[\w$]|[^\x01-\x7f])+"?)+)$r$, 'gi') m;)sql";

} // namespace

std::string_view function_digest_query() { return kDigestQuery; }

std::string_view function_details_query() { return kDetailsQuery; }

} // namespace pgbalancer
