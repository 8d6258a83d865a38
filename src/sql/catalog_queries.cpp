// catalog_queries.cpp: the SQL of the catalog query, and of the function check.
//
// The catalog query returns plain rows, each about one object or one dependency, and CatalogGraph follows them.
// The query does not recurse, so its cost grows in proportion to the catalog.
//
// Objects are named by a letter and their OID: f a function, o an operator, t a type, r reading a relation, w writing
// it. Statements use casts, operator classes and operators with a builtin's name without naming them: c stands for
// those of one user's type, and `x` for those of builtin types. `e` stands for all event triggers, and `d` for all
// defaults and check constraints.
//
//   kind       object  detail                           schema, name  text
//   relation   r       relkind and relpersistence       yes
//   function   f       words, see FunctionTraits        yes           its source, in several rows if it is long
//   operator   o                                        yes
//   type       t                                        yes
//   uses       any     another object
//   inherits   r       the parent's r
//   calls      any     provolatile                      a builtin function in a stored expression
//   shows      any                                      a system relation in a stored expression
//   resets     f                                        a setting that its text resets
//   rules      (the database has a rule that is not a view's own)
//
// Schema, name and text are sent as escaped bytes in the database's encoding, because the connection may have a
// client_encoding that cannot hold them. The query runs on PostgreSQL 13 to 18; it reaches prosqlbody, which 13 lacks,
// by way of jsonb. It takes no lock on users' tables.
#include "sql/catalog_facts.h"

namespace pgbalancer {

namespace {

// Selects the user-defined functions (p) that keep state in the server process which no probe sees. Probes run this
// fragment under the client's search_path, so every name is qualified.
constexpr std::string_view kStateKeeping = R"sql(pg_catalog.pg_proc p
    JOIN pg_catalog.pg_language l ON l.oid OPERATOR(pg_catalog.=) p.prolang
    LEFT JOIN pg_catalog.pg_depend d ON d.classid OPERATOR(pg_catalog.=) 'pg_catalog.pg_proc'::pg_catalog.regclass AND d.objid OPERATOR(pg_catalog.=) p.oid AND d.deptype OPERATOR(pg_catalog.=) 'e'
    LEFT JOIN pg_catalog.pg_extension e ON e.oid OPERATOR(pg_catalog.=) d.refobjid
   WHERE p.oid OPERATOR(pg_catalog.>=) 16384
     AND (-- A function of a user's own C library may keep any state.
          e.extname IS NULL AND l.lanname OPERATOR(pg_catalog.=) 'c'
          AND (p.provolatile OPERATOR(pg_catalog.=) 'v' OR p.prokind OPERATOR(pg_catalog.=) 'p')
          OR e.extname OPERATOR(pg_catalog.=) 'dblink' AND p.proname OPERATOR(pg_catalog.~) '^dblink_connect'
          OR e.extname OPERATOR(pg_catalog.=) 'isn' AND p.proname OPERATOR(pg_catalog.=) 'isn_weak'
          -- Custom settings are listed nowhere: one whose name is computed could never be found again.
          OR l.lanname OPERATOR(pg_catalog.<>) ALL (ARRAY['c', 'internal'])
             AND p.prosrc OPERATOR(pg_catalog.~*) E'set_config\\s*\\(\\s*[^''[:space:]]'))sql";

// This part follows function_digest_query(), which has set search_path, jit and statement_timeout for the transaction.
// Lookups by OID are subqueries, not joins, so that the plan does not depend on the statistics of the catalogs.
constexpr std::string_view kBegin = R"sql(
SET LOCAL max_parallel_workers_per_gather TO 0;
/* pgbalancer: catalog */
WITH keeping(oid) AS (SELECT p.oid FROM )sql";
constexpr std::string_view kRest = R"sql(),
-- The users' types, without the row types of tables.
user_type AS MATERIALIZED (
  SELECT oid, typarray, typnamespace, typname FROM pg_type WHERE oid >= 16384 AND typtype <> 'c' AND typelem = 0
  UNION ALL
  SELECT oid, typarray, typnamespace, typname FROM pg_type
   WHERE oid = ANY (ARRAY(SELECT reltype FROM pg_class WHERE relkind = 'c'))
),
type_oid(oid) AS MATERIALIZED (SELECT unnest(ARRAY[oid, typarray]) FROM user_type),
-- What a statement may use when it has a value of the first type that is a user's, or of either for an operator.
unnamed(object, first, second) AS (
  SELECT 'f' || castfunc, castsource, casttarget FROM pg_cast WHERE castfunc >= 16384
  UNION ALL SELECT 'f' || amproc::oid, amproclefttype, amprocrighttype FROM pg_amproc WHERE amproc::oid >= 16384
  UNION ALL SELECT 'o' || oid, unnest(ARRAY[oprleft, oprright]), unnest(ARRAY[oprright, oprleft]) FROM pg_operator
             WHERE oid >= 16384 AND oprname IN (SELECT oprname FROM pg_operator WHERE oid < 16384)
),
-- The rule of a view runs when the view is read. Other rules, and the query of a materialized view, run on writing.
rule AS NOT MATERIALIZED (
  SELECT r.oid, r.ev_class, r.ev_action, r.ev_qual, r.ev_type,
         (SELECT relkind = 'm' FROM pg_class WHERE oid = r.ev_class) AS materialized
    FROM pg_rewrite r WHERE r.oid >= 16384
),
dependency AS MATERIALIZED (
  SELECT DISTINCT classid, objid, refclassid, refobjid FROM pg_depend
   WHERE refobjid >= 16384
     AND (refclassid IN ('pg_proc'::regclass, 'pg_operator'::regclass)
          OR refclassid = 'pg_type'::regclass AND refobjid IN (TABLE type_oid)
          OR refclassid = 'pg_class'::regclass
             AND classid IN ('pg_rewrite'::regclass, 'pg_policy'::regclass, 'pg_proc'::regclass))
),
-- Expressions as the server stores them. pg_depend does not list the builtins in them.
stored(object, tree) AS MATERIALIZED (
  SELECT CASE WHEN ev_type = '1' AND NOT materialized THEN 'r' ELSE 'w' END || ev_class, concat(ev_action, ev_qual) FROM rule
  UNION ALL SELECT 'w' || adrelid, adbin::text FROM pg_attrdef
  UNION ALL SELECT CASE WHEN conrelid <> 0 THEN 'w' || conrelid ELSE 't' || contypid END, conbin::text
              FROM pg_constraint WHERE conbin IS NOT NULL AND oid >= 16384
  UNION ALL SELECT 'r' || polrelid, concat(polqual, polwithcheck) FROM pg_policy
  UNION ALL SELECT 'w' || d.objid, t.typdefaultbin::text
              FROM pg_type t, LATERAL (SELECT objid FROM pg_depend
                                        WHERE refclassid = 'pg_type'::regclass AND refobjid = t.oid
                                          AND classid = 'pg_class'::regclass OFFSET 0) d
             WHERE t.typdefaultbin IS NOT NULL AND t.oid >= 16384
  UNION ALL SELECT 'f' || oid, to_jsonb(p.*) ->> 'prosqlbody' FROM pg_proc p WHERE oid >= 16384 AND prosrc = ''
  UNION ALL SELECT 'f' || oid, proargdefaults::text FROM pg_proc WHERE oid >= 16384 AND proargdefaults IS NOT NULL
  UNION ALL SELECT 'w' || tgrelid, tgqual::text FROM pg_trigger WHERE tgqual IS NOT NULL
),
found(kind, object, detail, schema, name, text) AS (
  SELECT 'relation', 'r' || oid, concat(relkind, relpersistence), relnamespace, relname::text, ''
    FROM pg_class WHERE oid >= 16384 AND relkind IN ('r', 'p', 'f', 'v', 'm', 'S') AND relpersistence <> 't'
  UNION ALL
  SELECT 'function', 'f' || p.oid,
         concat_ws(' ',
           CASE WHEN p.provolatile = 'v' OR p.prokind = 'p' THEN 'volatile' WHEN p.provolatile = 's' THEN 'stable' END,
           CASE WHEN p.prolang <= 13 THEN 'compiled'
                WHEN (SELECT lanname IN ('sql', 'plpgsql') FROM pg_language WHERE oid = p.prolang) THEN 'sql' END,
           CASE WHEN p.oid < 16384 THEN 'system' END,
           CASE WHEN p.oid IN (SELECT oid FROM keeping) THEN 'keeping' END,
           CASE WHEN 'internal'::regtype = ANY (p.proargtypes) THEN 'support' END,
           CASE WHEN p.pronargs >= 1 AND p.pronargs - p.pronargdefaults <= 1
                 AND (SELECT typtype IN ('c', 'p', 'd') FROM pg_type WHERE oid = p.proargtypes[0]) THEN 'attribute' END,
           (SELECT (SELECT 'extension=' || extname FROM pg_extension WHERE oid = d.refobjid AND extname ~ '^[a-z0-9_-]+$')
              FROM pg_depend d WHERE d.classid = 'pg_proc'::regclass AND d.objid = p.oid AND d.deptype = 'e')),
         p.pronamespace, p.proname,
         substr(CASE WHEN p.prolang > 13 AND p.oid >= 16384 THEN p.prosrc ELSE '' END,
                generate_series(1, greatest(length(p.prosrc), 1), 50000), 50000)
    FROM pg_proc p
   WHERE p.oid >= 16384 OR p.pronamespace = (SELECT oid FROM pg_namespace WHERE nspname = 'information_schema')
  UNION ALL
  SELECT 'operator', 'o' || oid, '', oprnamespace, oprname, '' FROM pg_operator WHERE oid >= 16384
  UNION ALL
  SELECT 'uses', CASE WHEN first IN (TABLE type_oid) THEN 'c' || first WHEN second IN (TABLE type_oid) THEN 'c' || second ELSE 'x' END,
         object, 0, '', ''
    FROM unnamed
  UNION ALL
  SELECT 'type', 't' || oid, '', typnamespace, typname, ''
    FROM pg_type WHERE oid = ANY (ARRAY(TABLE type_oid))
  UNION ALL
  -- A part of a relation, such as a trigger or a default, counts for the relation.
  SELECT 'uses',
         CASE classid
           WHEN 'pg_proc'::regclass THEN 'f' || objid
           WHEN 'pg_operator'::regclass THEN 'o' || objid
           WHEN 'pg_type'::regclass THEN 't' || objid
           WHEN 'pg_class'::regclass THEN (
             SELECT CASE WHEN c.relkind = 'c' THEN 't' || c.reltype
                         ELSE 'w' || coalesce((SELECT indrelid FROM pg_index WHERE indexrelid = c.oid), c.oid) END
               FROM pg_class c WHERE c.oid = objid)
           WHEN 'pg_attrdef'::regclass THEN (SELECT 'w' || adrelid FROM pg_attrdef WHERE oid = objid)
           WHEN 'pg_trigger'::regclass THEN (SELECT 'w' || tgrelid FROM pg_trigger WHERE oid = objid)
           WHEN 'pg_policy'::regclass THEN (SELECT 'r' || polrelid FROM pg_policy WHERE oid = objid)
           WHEN 'pg_rewrite'::regclass THEN (
             SELECT CASE WHEN ev_type = '1' AND NOT materialized THEN 'r' ELSE 'w' END || ev_class FROM rule WHERE oid = objid)
           WHEN 'pg_constraint'::regclass THEN (
             SELECT CASE WHEN conrelid <> 0 THEN 'w' || conrelid ELSE 't' || contypid END FROM pg_constraint WHERE oid = objid)
         END,
         CASE refclassid WHEN 'pg_proc'::regclass THEN 'f' WHEN 'pg_operator'::regclass THEN 'o'
                         WHEN 'pg_type'::regclass THEN 't' ELSE 'r' END || refobjid, 0, '', ''
    FROM dependency
  UNION ALL
  -- A view, a rule and a volatile function with an SQL-standard body may write the relations that they depend on.
  SELECT 'uses',
         CASE classid
           WHEN 'pg_rewrite'::regclass THEN (SELECT 'w' || ev_class FROM rule WHERE oid = objid AND NOT materialized)
           WHEN 'pg_proc'::regclass THEN (SELECT 'f' || oid FROM pg_proc WHERE oid = objid AND provolatile = 'v')
         END, 'w' || refobjid, 0, '', ''
    FROM dependency WHERE refclassid = 'pg_class'::regclass
  UNION ALL
  SELECT 'uses', 'w' || confrelid, unnest(ARRAY['r' || conrelid, 'w' || conrelid]), 0, '', ''
    FROM pg_constraint WHERE contype = 'f' AND (confdeltype IN ('c', 'n', 'd') OR confupdtype IN ('c', 'n', 'd'))
  UNION ALL
  SELECT 'inherits', 'r' || inhrelid, 'r' || inhparent, 0, '', ''
    FROM pg_inherits WHERE (SELECT relkind <> 'I' FROM pg_class WHERE oid = inhparent)
  UNION ALL
  SELECT 'calls', s.object, p.provolatile::text, 0, p.proname, ''
    FROM stored s, unnest((string_to_array(s.tree, ':funcid '))[2:]) rest,
         LATERAL (SELECT proname, provolatile FROM pg_proc
                   WHERE oid = substring(left(rest, 6) FROM '^[0-9]+')::oid AND oid < 16384 AND provolatile <> 'i' OFFSET 0) p
  UNION ALL
  SELECT 'calls', object, 's', 0, 'now', '' -- current_timestamp and its relatives
    FROM stored WHERE CASE WHEN strpos(tree, '{SQLVALUEFUNCTION ') > 0 THEN tree ~ '[{]SQLVALUEFUNCTION :op [0-8] ' END
  UNION ALL
  SELECT 'calls', 'w' || attrelid, 'v', 0, 'nextval', '' FROM pg_attribute WHERE attidentity <> '' AND NOT attisdropped
  UNION ALL
  SELECT 'shows', s.object, '', 0, c.relname, ''
    FROM stored s, unnest((string_to_array(s.tree, ':relid '))[2:]) rest,
         LATERAL (SELECT relname FROM pg_class WHERE oid = substring(left(rest, 6) FROM '^[0-9]+')::oid AND oid < 16384 OFFSET 0) c
   WHERE strpos(s.tree, ':relid ') > 0
  UNION ALL
  -- RESET, SET ... TO DEFAULT and SET TIME ZONE DEFAULT where a statement begins (also one in quotes, for EXECUTE),
  -- set_config(..., NULL, ...), UPDATE pg_settings SET setting = NULL. UPDATE ... SET a = DEFAULT resets nothing.
  -- Backslashes are only in E'' strings: the connection may have standard_conforming_strings = off.
  SELECT 'resets', 'f' || p.oid, '', 0, btrim(coalesce(m[1], m[2], m[3], m[4], 'all'), ' ''"'), ''
    FROM pg_proc p, regexp_matches(p.prosrc,
      E'(?:(?:^|[;''$]|>>|\\m(?:begin|then|else|loop|atomic)\\M)(?:\\s|--[^\\n]*\\n|/\\*(?:[^*]|\\*(?!/))*\\*/)*|")'
      '(?:reset\\s+([[:alpha:]_][[:alnum:]_.]*|["''%$])'
      '|set\\s+(?:(?:session|local)\\s+)?([^[:space:]=;]+)\\s*(?:=|\\mto\\M)\\s*default\\M'
      '|set\\s+(?:(?:session|local)\\s+)?(time)\\s+zone\\s+(?:default|local)\\M)'
      '|set_config\\s*\\(([^,();]*),\\s*null\\M'
      '|''\\s*(?:=|to\\M)\\s*default\\M'
      '|\\mupdate\\s+(?:pg_catalog\\.)?pg_settings\\M[^;]*\\m(?:null|default)\\M', 'gi') m
   WHERE p.oid >= 16384 AND p.prolang > 13 AND p.prosrc ~* 'reset|default|set_config|pg_settings'
  UNION ALL
  SELECT 'rules', '', '', 0, '', '' WHERE EXISTS (SELECT FROM pg_rewrite WHERE ev_type <> '1' AND oid >= 16384)
  UNION ALL
  SELECT 'uses', 'd', 'f' || refobjid, 0, '', '' FROM dependency
   WHERE classid IN ('pg_attrdef'::regclass, 'pg_constraint'::regclass) AND refclassid = 'pg_proc'::regclass
  UNION ALL
  SELECT 'uses', 'e', 'f' || evtfoid, 0, '', '' FROM pg_event_trigger WHERE evtenabled <> 'D'
)
SELECT kind, coalesce(object, ''), detail,
       CASE WHEN schema = 0 THEN '' ELSE coalesce((
         SELECT encode(convert_to(nspname, 'SQL_ASCII'), 'escape') FROM pg_namespace WHERE oid = schema), '') END,
       encode(convert_to(name, 'SQL_ASCII'), 'escape'), encode(convert_to(text, 'SQL_ASCII'), 'escape')
  FROM found
)sql";

} // namespace

std::string_view catalog_facts_query() {
    static const std::string query =
        std::string(function_digest_query()).append(kBegin).append(kStateKeeping).append(kRest);
    return query;
}

std::string_view state_keeping_functions() { return kStateKeeping; }

// The queries whose rows read_function_row() understands (child/state/database.h). Rows are (kind, name, value):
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
