// catalog_queries.cpp: the SQL of the catalog query, and of its digest.
//
// The catalog query returns plain rows, each about one object or one dependency, and CatalogGraph follows them.
// The query does not recurse through the objects, so its cost grows in proportion to the catalog.
//
// Objects are named by a letter and their OID: f a function, o an operator, t a type, r reading a relation, w writing
// it. Statements use casts, operator classes and operators with a builtin's name without naming them: c stands for
// those of one user's type, and `x` for those of builtin types. `e` stands for the event triggers of DDL, `l` for
// those of logins, and `d` for all defaults and check constraints.
//
//   kind       object  detail                           schema, name  text
//   functions  digest  'login' if there is a login trigger
//   relation   r       relkind and relpersistence       yes
//   function   f       words, see FunctionTraits        yes           its source, in several rows if it is long
//   signature  f                                                      as ALTER FUNCTION needs it, if it is volatile
//   operator   o                                        yes
//   type       t                                        yes
//   uses       any     another object                                 WriteKind bits, if only these writes use it
//   key        w       'generated', or 'exact' if equal a column that a foreign key with an ON UPDATE action refers to
//                      values have the same bytes
//   before     w       the f of a BEFORE UPDATE trigger for each row
//   inherits   r       the parent's r
//   calls      any     provolatile                      a builtin function in a stored expression
//   shows      any                                      a system relation in a stored expression
//   locks      any     (a stored query has FOR UPDATE or FOR SHARE)
//   sets       any     the bytes of set_config()'s first argument in a stored expression; empty if it is no constant
//   setting    any     the same for current_setting(); of a computed name, the constant with which it begins
//   names      any                                      a relation whose row type the object uses; empty if the object
//                                                       can name any other object, as a regclass column does
//   rules      (the database has a rule that is not a view's own)
//   deferred   (the database has a user's trigger that can be deferred)
//   cached     (a sequence has a CACHE above 1)
//   restricted (PUBLIC may not call set_config())
//   unrepeatable                                                      a reason from unrepeatable_code_query()
//
// Schema, name and text are sent as escaped bytes in the database's encoding, because the connection may have a
// client_encoding that cannot hold them. The query runs on PostgreSQL 13 to 19; it reaches prosqlbody, which 13 lacks,
// by way of jsonb. It takes no lock on users' tables.
#include "sql/catalog_facts.h"

#include "sql/statement_text.h"

#include <fmt/core.h>

namespace pgbalancer {

namespace {

// Both queries give up if a catalog is locked, because they run on connections that clients need.
constexpr std::string_view kSettings = R"sql(
SET LOCAL statement_timeout TO 0; SET LOCAL lock_timeout TO 20; SET LOCAL jit TO off; SET LOCAL search_path TO pg_catalog, pg_temp;
SET LOCAL max_parallel_workers_per_gather TO 0;)sql";

// The same for a batch, in which SET LOCAL causes a warning. Returns no row.
constexpr std::string_view kSettingsInBatch = R"sql(SELECT 'functions' WHERE pg_catalog.concat(
  pg_catalog.set_config('statement_timeout', '0', true), pg_catalog.set_config('lock_timeout', '20', true),
  pg_catalog.set_config('jit', 'off', true), pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true),
  pg_catalog.set_config('max_parallel_workers_per_gather', '0', true)) IS NULL)sql";

// The digest sums the versions of the rows that the catalog query depends on: their xmin, or their OID if each change
// makes a new row. For pg_class it hashes the names instead, because TRUNCATE also gives those rows a new xmin.
// Temporary objects are left out: only their own session can use them, and some applications create them constantly.
// `owner` is the relation or schema that shows whether an object is temporary. The file's path tells databases apart.
// The query avoids pg_depend, which is large, and so stays locked for long during VACUUM FULL. It scans pg_attribute
// only if a column can have a user's type. Functions 1646 to 1653 perform foreign key actions.
constexpr std::string_view kDigestQuery = R"sql(
WITH class AS (
  SELECT sum(hashnameextended(relname, oid::int8 # (relnamespace::int8 << 28) # (relpersistence::int * 2048 + relnatts)::int8 * 1000003))
           FILTER (WHERE relkind NOT IN ('i', 't', 'I') AND relpersistence <> 't') AS names,
         array_agg(oid) FILTER (WHERE relpersistence = 't') AS temporary
    FROM pg_class WHERE oid >= 16384),
type AS (SELECT xmin, typnamespace FROM pg_type WHERE oid >= 16384 AND typrelid = 0 AND typelem = 0)
SELECT 'functions',
  concat(pg_relation_filepath(1255), ' ', count(*) FILTER (WHERE is_code), ' ', sum(version) FILTER (WHERE is_code),
         ';', count(*), ' ', sum(version), ' ', (SELECT names FROM class)),
  coalesce((SELECT min(evtevent::text) FROM pg_event_trigger WHERE evtevent = 'login' AND evtenabled <> 'D'), '')
FROM (SELECT true, xmin::text::int8, pronamespace FROM pg_proc WHERE oid >= 16384
  UNION ALL SELECT true, xmin::text::int8, tgrelid FROM pg_trigger WHERE NOT tgisinternal OR tgfoid BETWEEN 1646 AND 1653
  UNION ALL SELECT true, xmin::text::int8, inhrelid FROM pg_inherits
  UNION ALL SELECT true, xmin::text::int8, ev_class FROM pg_rewrite WHERE oid >= 16384
  UNION ALL SELECT true, xmin::text::int8, polrelid FROM pg_policy
  UNION ALL SELECT true, xmin::text::int8, 0::oid FROM pg_event_trigger
  UNION ALL SELECT false, hashnameextended(nspname, oid::int8), oid FROM pg_namespace WHERE nspname !~ '^pg_toast'
  UNION ALL SELECT false, oid::int8, adrelid FROM pg_attrdef
  UNION ALL SELECT false, oid::int8, connamespace FROM pg_constraint WHERE contype = 'c'
  UNION ALL SELECT false, seqrelid::int8, seqrelid FROM pg_sequence WHERE seqcache > 1
  UNION ALL SELECT false, oid::int8, 0::oid FROM pg_cast WHERE oid >= 16384
  UNION ALL SELECT false, oid::int8, 0::oid FROM pg_amproc WHERE oid >= 16384
  UNION ALL SELECT false, xmin::text::int8, oprnamespace FROM pg_operator WHERE oid >= 16384
  UNION ALL SELECT false, xmin::text::int8, typnamespace FROM type
  UNION ALL SELECT false, atttypid::int8, attrelid FROM pg_attribute WHERE atttypid >= 16384 AND EXISTS (TABLE type)
  UNION ALL SELECT false, (SELECT xmin::text::int8 FROM pg_attribute WHERE attrelid = confrelid AND attnum = number), confrelid
    FROM (SELECT confrelid, unnest(confkey) AS number FROM pg_constraint WHERE confupdtype IN ('c', 'n', 'd')) k) v(is_code, version, owner)
WHERE owner NOT IN (SELECT unnest(temporary) FROM class UNION ALL SELECT oid FROM pg_namespace WHERE nspname ~ '^pg_temp_');)sql";

// Lookups by OID are subqueries, not joins, so that the plan does not depend on the statistics of the catalogs.
constexpr std::string_view kCatalogQuery = R"sql(
/* pgbalancer: catalog */
WITH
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
           CASE WHEN p.prorettype = 'trigger'::regtype THEN 'trigger' END,
           CASE WHEN p.prolang = 13 THEN 'library' END,
           CASE WHEN 'internal'::regtype = ANY (p.proargtypes) THEN 'support' END,
           CASE WHEN p.pronargs >= 1 AND p.pronargs - p.pronargdefaults <= 1
                 AND (SELECT typtype IN ('c', 'p', 'd') FROM pg_type WHERE oid = p.proargtypes[0]) THEN 'attribute' END,
           (SELECT concat('extension=', substring((pg_identify_object(d.refclassid, d.refobjid, 0)).identity FROM '^"?([a-z0-9_-]+)"?$'))
              FROM pg_depend d WHERE d.classid = 'pg_proc'::regclass AND d.objid = p.oid AND d.deptype = 'e')),
         p.pronamespace, p.proname,
         substr(CASE WHEN p.prolang > 13 AND p.oid >= 16384 THEN p.prosrc ELSE '' END,
                generate_series(1, greatest(length(p.prosrc), 1), 50000), 50000)
    FROM pg_proc p
   WHERE p.oid >= 16384 OR p.pronamespace = (SELECT oid FROM pg_namespace WHERE nspname = 'information_schema')
  UNION ALL
  SELECT 'signature', 'f' || oid, '', 0, '', format('%s.%I(%s)', pronamespace::regnamespace, proname, oidvectortypes(proargtypes))
    FROM pg_proc WHERE oid >= 16384 AND provolatile = 'v' AND prolang > 13 AND prokind = 'f' AND prorettype <> 'trigger'::regtype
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
                         WHEN 'pg_type'::regclass THEN 't' ELSE 'r' END || refobjid, 0, '',
         coalesce((SELECT (tgtype & 60)::text FROM pg_trigger WHERE oid = objid AND classid = 'pg_trigger'::regclass), '')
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
  SELECT 'uses', 'w' || confrelid, unnest(ARRAY['r' || conrelid, 'w' || conrelid]), 0, '',
         (8 * (confdeltype IN ('c', 'n', 'd'))::int + 64 * (confupdtype IN ('c', 'n', 'd'))::int)::text
    FROM pg_constraint WHERE contype = 'f' AND (confdeltype IN ('c', 'n', 'd') OR confupdtype IN ('c', 'n', 'd'))
  UNION ALL
  -- The OIDs are those of the timestamps and tsvector, which the triggers below fill in; then of the integers and uuid.
  SELECT 'key', 'w' || confrelid,
         CASE WHEN attgenerated <> '' OR atttypid IN (1114, 1184, 3614) THEN 'generated'
              WHEN atttypid IN (20, 21, 23, 2950) THEN 'exact' ELSE '' END, 0, attname, ''
    FROM (SELECT DISTINCT confrelid, unnest(confkey) AS number FROM pg_constraint WHERE confupdtype IN ('c', 'n', 'd')) k,
         LATERAL (SELECT attname, attgenerated, atttypid FROM pg_attribute WHERE attrelid = confrelid AND attnum = number OFFSET 0) a
  UNION ALL
  SELECT 'before', 'w' || tgrelid, 'f' || tgfoid, 0, '', '' FROM pg_trigger
   WHERE tgtype & 19 = 19 AND (SELECT prosrc NOT IN ('moddatetime', 'suppress_redundant_updates_trigger', 'tsvector_update_trigger_byid',
                                                     'tsvector_update_trigger_bycolumn') FROM pg_proc WHERE oid = tgfoid)
  UNION ALL
  SELECT 'inherits', 'r' || inhrelid, 'r' || inhparent, 0, '', ''
    FROM pg_inherits WHERE (SELECT relkind <> 'I' FROM pg_class WHERE oid = inhparent)
  UNION ALL
  SELECT 'calls', s.object, p.provolatile::text, 0, p.proname, ''
    FROM stored s, unnest((string_to_array(s.tree, ':funcid '))[2:]) rest,
         LATERAL (SELECT proname, provolatile FROM pg_proc
                   WHERE oid = substring(left(rest, 6) FROM '^[0-9]+')::oid AND oid < 16384 AND provolatile <> 'i' OFFSET 0) p
  UNION ALL
  SELECT 'calls', object, 's', 0, 'now', '' -- current_timestamp and its relatives, and the text 'now'
    FROM stored WHERE CASE WHEN strpos(tree, '{SQLVALUEFUNCTION ') > 0 THEN tree ~ '[{]SQLVALUEFUNCTION :op [0-8] ' END
                      OR CASE WHEN strpos(tree, ' 110 111 119 ]') > 0 THEN tree ~ ':constvalue 7 [[]( [0-9]+){4} 110 111 119 ]' END
  UNION ALL
  -- The OIDs are those of regproc, regclass and their relatives, and of the arrays of these. 14 is current_schema.
  SELECT CASE attidentity WHEN '' THEN 'names' ELSE 'calls' END, CASE attidentity WHEN '' THEN 'r' ELSE 'w' END || attrelid,
         'v', 0, CASE attidentity WHEN '' THEN '' ELSE 'nextval' END, ''
    FROM pg_attribute
   WHERE (attidentity <> '' OR atttypid IN (24, 1008, 4089, 4090) OR atttypid BETWEEN 2202 AND 2211)
     AND attrelid >= 16384 AND NOT attisdropped
  UNION ALL
  SELECT 'names', object, '', 0, '', '' FROM stored
   WHERE CASE WHEN object !~ '^w' THEN tree ~ 'type (24|4089|220[2-6]) |[{]SQLVALUEFUNCTION :op 14 ' END
  UNION ALL
  SELECT 'names',
         CASE d.classid
           WHEN 'pg_proc'::regclass THEN 'f' || d.objid
           WHEN 'pg_type'::regclass THEN 'c' || d.objid
           WHEN 'pg_class'::regclass THEN (SELECT CASE relkind WHEN 'c' THEN 'c' || reltype ELSE 'r' || oid END FROM pg_class WHERE oid = d.objid)
           WHEN 'pg_rewrite'::regclass THEN (SELECT 'r' || ev_class FROM pg_rewrite WHERE oid = d.objid)
         END, '', 0, c.relname, ''
    FROM pg_depend d, LATERAL (
      SELECT relname FROM pg_class
       WHERE oid = (SELECT coalesce(nullif(typrelid, 0), (SELECT typrelid FROM pg_type WHERE oid = t.typelem))
                      FROM pg_type t WHERE oid = d.refobjid) OFFSET 0) c
   WHERE d.refclassid = 'pg_type'::regclass AND d.refobjid >= 16384 AND d.deptype = 'n'
  UNION ALL
  SELECT 'shows', s.object, '', 0, c.relname, ''
    FROM stored s, unnest((string_to_array(s.tree, ':relid '))[2:]) rest,
         LATERAL (SELECT relname FROM pg_class WHERE oid = substring(left(rest, 6) FROM '^[0-9]+')::oid AND oid < 16384 OFFSET 0) c
   WHERE strpos(s.tree, ':relid ') > 0
  UNION ALL
  SELECT 'locks', object, '', 0, '', '' FROM stored WHERE object !~ '^w' AND strpos(tree, '{ROWMARKCLAUSE ') > 0
  UNION ALL
  -- 2078 is set_config(). Backslashes are only in dollar quotes: the connection may have standard_conforming_strings = off.
  SELECT 'sets', s.object, coalesce(m[1], ''), 0, '', ''
    FROM stored s, regexp_matches(s.tree, $r$:funcid 2078 [^{]*\{(?:CONST [^[}]*\[ ([-0-9 ]*) \])?$r$, 'g') m
   WHERE strpos(s.tree, ':funcid 2078 ') > 0
  UNION ALL
  -- 2077 and 3294 are current_setting().
  SELECT 'setting', s.object, coalesce(m[1], ''), 0, '', ''
    FROM stored s, regexp_matches(s.tree,
           $r$:funcid (?:2077|3294) [^{]*\{(?:(?:OPEXPR|RELABELTYPE) [^{]*\{)*(?:CONST [^[}]*\[ ([-0-9 ]*) \])?$r$, 'g') m
   WHERE s.object !~ '^w' AND (strpos(s.tree, ':funcid 2077 ') > 0 OR strpos(s.tree, ':funcid 3294 ') > 0)
  UNION ALL
  SELECT 'rules', '', '', 0, '', '' WHERE EXISTS (SELECT FROM pg_rewrite WHERE ev_type <> '1' AND oid >= 16384)
  UNION ALL
  SELECT 'deferred', '', '', 0, '', '' WHERE EXISTS (SELECT FROM pg_trigger WHERE tgdeferrable AND NOT tgisinternal)
  UNION ALL
  SELECT 'cached', '', '', 0, '', '' WHERE EXISTS (SELECT FROM pg_sequence WHERE seqcache > 1)
  UNION ALL
  SELECT 'restricted', '', '', 0, '', '' WHERE NOT has_function_privilege('public', 2078::oid, 'execute')
  UNION ALL
  SELECT 'uses', 'd', 'f' || refobjid, 0, '', '' FROM dependency
   WHERE classid IN ('pg_attrdef'::regclass, 'pg_constraint'::regclass) AND refclassid = 'pg_proc'::regclass
  UNION ALL
  SELECT 'uses', CASE evtevent WHEN 'login' THEN 'l' ELSE 'e' END, 'f' || evtfoid, 0, '', ''
    FROM pg_event_trigger WHERE evtenabled <> 'D'
)
SELECT kind, coalesce(object, ''), detail,
       CASE WHEN schema = 0 THEN '' ELSE coalesce((SELECT jsonb_object_agg(oid, encode(convert_to(nspname, 'SQL_ASCII'), 'escape'))
                                                     FROM pg_namespace) ->> schema::text, '') END,
       encode(convert_to(name, 'SQL_ASCII'), 'escape'), encode(convert_to(text, 'SQL_ASCII'), 'escape')
  FROM found
)sql";

// The OIDs of pg_constraint, pg_class, pg_type and pg_cast. The objects in these catalogs call functions during DDL.
constexpr std::string_view kCodeUsers = "2606,1259,1247,2605";

// `code` begins with the functions of event triggers, and with those that indexes, constraints, domains and casts call.
// It follows the calls in their texts, and the triggers of the tables that they write. No such code may be able to
// catch the attempt's timeout. An event trigger must also do nothing that a rollback leaves behind. Its nextval()
// counts only if the trigger `is_early`, so that it runs before the lock is awaited; a serial column may always get a
// gap. The event triggers of the three extensions pass errors on, and write only in the transaction and to the server's
// log. The languages 12 and 13 are `internal` and `c`. OFFSET keeps the joins index lookups.
constexpr std::string_view kUnrepeatableCode = R"sql(
WITH RECURSIVE member AS NOT MATERIALIZED (
  SELECT objid, btrim((pg_identify_object(refclassid, refobjid, 0)).name, '"') AS name FROM pg_depend
   WHERE classid = 'pg_proc'::regclass AND deptype = 'e'),
code(function, event_trigger, is_early) AS (
  SELECT evtfoid, evtname, evtevent = 'ddl_command_start' OR {several} FROM pg_event_trigger
   WHERE evtenabled <> 'D' AND evtevent <> 'login'
     AND (evttags IS NULL OR EXISTS (SELECT FROM unnest(evttags) tag WHERE tag !~ '{other_tags}'))
     AND coalesce((SELECT name FROM member WHERE objid = evtfoid), '') NOT IN ('citus', 'pgaudit', 'timescaledb')
  UNION
  SELECT refobjid, '', false FROM pg_depend
   WHERE refclassid = 'pg_proc'::regclass AND refobjid >= 16384
     AND CASE WHEN classid IN ({users})
                OR {several} AND classid = 'pg_trigger'::regclass AND (SELECT tgdeferrable FROM pg_trigger WHERE oid = objid)
              THEN (SELECT prolang NOT IN (12, 13) FROM pg_proc WHERE oid = refobjid) END
  UNION
  SELECT called, event_trigger, is_early
    FROM code, LATERAL (SELECT prosrc FROM pg_proc WHERE oid = function OFFSET 0) f, LATERAL (
      SELECT p.oid FROM regexp_matches(prosrc, $r$([\w$\u0080-\U0010ffff]+)"?\s*\($r$, 'g') m,
             LATERAL (SELECT oid FROM pg_proc WHERE proname IN (m[1]::name, lower(m[1])::name) OFFSET 0) p
      UNION ALL
      SELECT tgfoid FROM regexp_matches(prosrc, $r$\m(?:into|update|delete\s+from)\s+(?:only\s+)?(?:[^\s.(]+\.)?"?([^\s."(;]+)$r$, 'gi') m,
             LATERAL (SELECT oid FROM pg_class WHERE relname IN (m[1]::name, lower(m[1])::name) OFFSET 0) c,
             LATERAL (SELECT tgfoid FROM pg_trigger WHERE tgrelid = c.oid AND NOT tgisinternal OFFSET 0) t
      UNION ALL
      SELECT refobjid FROM pg_depend WHERE classid = 'pg_proc'::regclass AND objid = function AND refclassid = classid) n(called)
   WHERE called >= 16384)
SELECT format('%s can run the function %s, which %s',
              coalesce('the event trigger ' || nullif(event_trigger, ''), 'an index, constraint, domain or cast'),
              function::regproc, fault) AS reason
  FROM code, LATERAL (
    SELECT CASE
      WHEN lanispl AND lanname <> 'plpgsql' THEN 'is written in ' || lanname
      WHEN prosrc ~* 'exception[[:space:]]*(when|--|/[*])'
       AND prosrc ~* 'others|lock_not_available|object_not_in_prerequisite_state|55P03|55000' THEN 'can catch a lock timeout'
      WHEN event_trigger = '' THEN NULL
      WHEN prolang IN (12, 13) THEN CASE
        WHEN (provolatile = 'v' OR prorettype = 'event_trigger'::regtype)
         AND coalesce((SELECT name FROM member WHERE objid = function), '') NOT IN ('pgcrypto', 'uuid-ossp') THEN 'is written in C' END
      ELSE 'uses ' || coalesce(
        substring(lower(prosrc) FROM $r$advisory_lock|setval|lock_timeout|pg_(?:cancel|terminate)_backend|\mcopy(?=\s[^;]*\sto\s)$r$),
        CASE WHEN is_early THEN substring(lower(prosrc) FROM 'nextval') END) END
      FROM pg_proc p, LATERAL (SELECT lanname, lanispl FROM pg_language WHERE oid = prolang OFFSET 0) l
     WHERE p.oid = function OFFSET 0) f(fault)
 WHERE fault IS NOT NULL
)sql";

// Whether `code` above can begin with a row. 1255 is pg_proc.
constexpr std::string_view kHasStoredCode = R"sql(EXISTS (SELECT FROM pg_catalog.pg_event_trigger) OR EXISTS (
  SELECT FROM pg_catalog.pg_depend
   WHERE refclassid OPERATOR(pg_catalog.=) '1255' AND refobjid OPERATOR(pg_catalog.>=) '16384'
     AND CASE WHEN classid OPERATOR(pg_catalog.=) ANY ('{{{}{}}}')
              THEN (SELECT prolang OPERATOR(pg_catalog.<>) ALL ('{{12,13}}') FROM pg_catalog.pg_proc
                     WHERE oid OPERATOR(pg_catalog.=) refobjid) END))sql";

// An event trigger's tag cannot match a text that lacks one of the tag's words. Only these words are looked for, so
// that the query has few variants to prepare.
constexpr std::string_view kTagWords[] = {"alter", "create", "drop", "extension"};
// These commands are never repeated.
constexpr std::string_view kOtherTags = "(?i)(alter|create) (extension|function|schema)|select into|table as";

} // namespace

std::string unrepeatable_code_query(std::string_view ddl, bool has_several_statements) {
    std::string other_tags(kOtherTags);
    for (const std::string_view word : kTagWords) {
        other_tags += mentions(ddl, word) ? "" : fmt::format("|{}", word);
    }
    // Among several statements, an earlier one fires all its triggers before the lock, and may be SET CONSTRAINTS.
    return fmt::format(kUnrepeatableCode, fmt::arg("several", has_several_statements),
                       fmt::arg("other_tags", other_tags), fmt::arg("users", kCodeUsers));
}

std::string has_stored_code_condition(bool has_several_statements) {
    return fmt::format(kHasStoredCode, kCodeUsers, has_several_statements ? ",2620" : ""); // pg_trigger
}

std::string_view catalog_digest_query() {
    static const std::string query = std::string(kSettings).append(kDigestQuery);
    return query;
}

std::array<std::string_view, 2> catalog_digest_batch() { return {kSettingsInBatch, kDigestQuery}; }

std::string_view catalog_query() {
    static const std::string query =
        fmt::format("{}{}; SELECT 'unrepeatable', '', '', '', '', encode(convert_to(reason, 'SQL_ASCII'), 'escape') "
                    "FROM ({}) u ORDER BY reason LIMIT 1",
                    catalog_digest_query(), kCatalogQuery, unrepeatable_code_query("ALTER CREATE DROP", false));
    return query;
}

} // namespace pgbalancer
