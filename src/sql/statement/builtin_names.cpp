// builtin_names.cpp: the effects of PostgreSQL's builtin functions and relations, and its operator and type names.
#include "sql/classifier.h"

#include "sql/classification.h"

#include <algorithm>
#include <array>

namespace pgbalancer {

namespace {

struct NamedEffects {
    std::string_view name;
    uint32_t effects;
};

constexpr NamedEffects kFunctions[] = {
#define BUILTIN_FUNCTION(name, effects) {name, effects},
#include "sql/statement/builtin_names.inc"
#undef BUILTIN_FUNCTION
};
constexpr std::string_view kOperators[] = {
#define BUILTIN_OPERATOR(name) name,
#include "sql/statement/builtin_names.inc"
#undef BUILTIN_OPERATOR
};
constexpr std::string_view kTypes[] = {
#define BUILTIN_TYPE(name) name,
#include "sql/statement/builtin_names.inc"
#undef BUILTIN_TYPE
};

constexpr uint32_t kSessionLock = kPinAdvisoryLock | kVolatile;
// The effects of a function that runs SQL text or reads relations that its arguments name.
constexpr uint32_t kRunsAnything = kOpaque | kVolatile;
constexpr uint32_t kServerFile = kVolatile | kNodeBound;

// Functions whose effects do not follow from their volatility. A name that ends in * matches all with that prefix.
constexpr NamedEffects kSpecial[] = {
    {"age", kNow}, // age(x) counts from today
    {"currval", kReadsSequenceState | kVolatile},
    {"cursor_to_xml", kRunsAnything},
    {"cursor_to_xmlschema", kRunsAnything},
    {"current_setting", kShowsSetting},
    {"database_to_xml", kRunsAnything},
    {"database_to_xml_and_xmlschema", kRunsAnything},
    {"database_to_xmlschema", kRunsAnything},
    {"inet_client_addr", kNodeBound},
    {"inet_client_port", kNodeBound},
    {"inet_server_addr", kNodeBound},
    {"inet_server_port", kNodeBound},
    {"lastval", kReadsSequenceState | kVolatile},
    {"nextval", kPinSequence | kVolatile},
    {"now", kNow},
    {"pg_advisory_lock", kSessionLock},
    {"pg_advisory_lock_shared", kSessionLock},
    {"pg_advisory_unlock", kMayUnpin | kVolatile},
    {"pg_advisory_unlock_all", kMayUnpin | kVolatile},
    {"pg_advisory_unlock_shared", kMayUnpin | kVolatile},
    {"pg_backend_pid", kNodeBound},
    {"pg_backup_start", kPinSession | kVolatile}, // the backup ends with the session that started it
    {"pg_blocking_pids", kVolatile | kNodeBound},
    {"pg_cancel_backend", kSignalsBackend | kVolatile},
    {"pg_conf_load_time", kNodeBound},
    {"pg_control_checkpoint", kNodeBound},
    {"pg_control_init", kNodeBound},
    {"pg_control_recovery", kNodeBound},
    {"pg_control_system", kNodeBound},
    // A replication slot can be temporary, and then belongs to the session.
    {"pg_copy_logical_replication_slot", kPinSession | kVolatile},
    {"pg_copy_physical_replication_slot", kPinSession | kVolatile},
    {"pg_create_logical_replication_slot", kPinSession | kVolatile},
    {"pg_create_physical_replication_slot", kPinSession | kVolatile},
    {"pg_current_snapshot", kNodeBound},
    {"pg_current_xact_id", kVolatile}, // declared stable, but assigns a transaction id
    {"pg_current_xact_id_if_assigned", kNodeBound},
    {"pg_cursor", kNodeBound},
    {"pg_get_replication_slots", kNodeBound},
    {"pg_import_system_collations", kDdl | kVolatile},
    {"pg_is_in_recovery", kNodeBound},
    {"pg_is_other_temp_schema", kNodeBound},
    {"pg_last_wal_receive_lsn", kNodeBound},
    {"pg_last_wal_replay_lsn", kNodeBound},
    {"pg_last_xact_replay_timestamp", kNodeBound},
    {"pg_listening_channels", kNodeBound},
    {"pg_lock_status", kNodeBound},
    {"pg_ls_*", kServerFile},
    {"pg_my_temp_schema", kNodeBound},
    {"pg_postmaster_start_time", kNodeBound},
    {"pg_prepared_statement", kNamesPrepared | kNodeBound},
    {"pg_prepared_xact", kNodeBound},
    {"pg_read_binary_file", kServerFile},
    {"pg_read_file", kServerFile},
    {"pg_reload_conf", kAltersDefaults | kVolatile},
    {"pg_replication_origin_session_*", kPinSession | kVolatile},
    {"pg_replication_origin_xact_setup", kPinSession | kVolatile},
    {"pg_safe_snapshot_blocking_pids", kVolatile | kNodeBound},
    {"pg_sequence_last_value", kVolatile | kNodeBound},
    {"pg_show_all_settings", kNodeBound},
    {"pg_show_all_file_settings", kNodeBound},
    {"pg_stat_file", kServerFile},
    {"pg_stat_get_*", kNodeBound},
    {"pg_stat_have_stats", kNodeBound},
    {"pg_terminate_backend", kSignalsBackend | kVolatile},
    {"pg_timezone_abbrevs", kNoEffect},
    {"pg_try_advisory_lock", kSessionLock},
    {"pg_try_advisory_lock_shared", kSessionLock},
    {"query_to_xml", kRunsAnything},
    {"query_to_xml_and_xmlschema", kRunsAnything},
    {"query_to_xmlschema", kRunsAnything},
    {"schema_to_xml", kRunsAnything},
    {"schema_to_xml_and_xmlschema", kRunsAnything},
    {"schema_to_xmlschema", kRunsAnything},
    // The arguments decide which setting changes, and whether only for the transaction.
    {"set_config", kSetsSetting | kOpaque | kVolatile},
    {"setseed", kPinSession | kVolatile},
    {"setval", kPinSequence | kVolatile},
    {"table_to_xml", kRunsAnything},
    {"table_to_xml_and_xmlschema", kRunsAnything},
    {"table_to_xmlschema", kRunsAnything},
    {"transaction_timestamp", kNow},
    {"ts_rewrite", kRunsAnything},
    {"ts_stat", kRunsAnything},
    {"txid_current", kVolatile}, // assigns a transaction id, like pg_current_xact_id
    {"txid_current_if_assigned", kNodeBound},
    {"txid_current_snapshot", kNodeBound},
};

// Functions of PostgreSQL 13 to 19 that 15 does not have, and SQL/JSON syntax that 15's grammar reads as a call.
// Functions that run code named by a literal are left out, and so are those that only implement an operator.
constexpr NamedEffects kOtherVersions[] = {
    {"any_value", kNoEffect},
    {"array_reverse", kNoEffect},
    {"array_sample", kVolatile},
    {"array_shuffle", kVolatile},
    {"array_sort", kNoEffect},
    {"bytea_larger", kNoEffect},
    {"bytea_smaller", kNoEffect},
    {"casefold", kNoEffect},
    {"crc32", kNoEffect},
    {"crc32c", kNoEffect},
    {"date_add", kNoEffect},
    {"date_subtract", kNoEffect},
    {"erf", kNoEffect},
    {"erfc", kNoEffect},
    {"error_on_null", kNoEffect},
    {"gamma", kNoEffect},
    {"has_largeobject_privilege", kNoEffect},
    {"hashbool", kNoEffect},
    {"hashboolextended", kNoEffect},
    {"hashbytea", kNoEffect},
    {"hashbyteaextended", kNoEffect},
    {"hashdate", kNoEffect},
    {"hashdateextended", kNoEffect},
    {"icu_unicode_version", kNoEffect},
    {"json_agg_strict", kNoEffect},
    {"json_array", kNoEffect},
    {"json_arrayagg", kNoEffect},
    {"json_exists", kNoEffect},
    {"json_object_agg_strict", kNoEffect},
    {"json_object_agg_unique", kNoEffect},
    {"json_object_agg_unique_strict", kNoEffect},
    {"json_objectagg", kNoEffect},
    {"json_query", kNoEffect},
    {"json_scalar", kNoEffect},
    {"json_serialize", kNoEffect},
    {"json_table", kNoEffect},
    {"json_value", kNoEffect},
    {"jsonb_agg_strict", kNoEffect},
    {"jsonb_object_agg_strict", kNoEffect},
    {"jsonb_object_agg_unique", kNoEffect},
    {"jsonb_object_agg_unique_strict", kNoEffect},
    {"jsonb_populate_record_valid", kNoEffect},
    {"lgamma", kNoEffect},
    {"merge_action", kNoEffect},
    {"multirange_minus_multi", kNoEffect},
    {"pg_available_wal_summaries", kServerFile},
    {"pg_backup_start_time", kNodeBound},
    {"pg_basetype", kNoEffect},
    {"pg_clear_attribute_stats", kVolatile},
    {"pg_clear_extended_stats", kVolatile},
    {"pg_clear_relation_stats", kVolatile},
    {"pg_column_toast_chunk_id", kNoEffect},
    {"pg_get_acl", kNoEffect},
    {"pg_get_aios", kVolatile | kNodeBound},
    {"pg_get_dsm_registry_allocations", kVolatile | kNodeBound},
    {"pg_get_loaded_modules", kVolatile | kNodeBound},
    {"pg_get_multixact_stats", kVolatile | kNodeBound},
    {"pg_get_publication_sequences", kNoEffect},
    {"pg_get_sequence_data", kVolatile | kNodeBound},
    {"pg_get_shmem_allocations_numa", kVolatile | kNodeBound},
    {"pg_get_wait_events", kVolatile | kNodeBound},
    {"pg_get_wal_summarizer_state", kVolatile | kNodeBound},
    {"pg_is_in_backup", kNodeBound},
    {"pg_log_standby_snapshot", kVolatile},
    {"pg_ls_summariesdir", kServerFile},
    {"pg_numa_available", kNodeBound},
    {"pg_restore_attribute_stats", kVolatile},
    {"pg_restore_extended_stats", kVolatile},
    {"pg_restore_relation_stats", kVolatile},
    {"pg_split_walfile_name", kNoEffect},
    {"pg_start_backup", kPinSession | kVolatile},
    {"pg_stat_reset_backend_stats", kVolatile},
    {"pg_stop_backup", kVolatile},
    {"pg_sync_replication_slots", kVolatile},
    {"pg_wal_summary_contents", kServerFile},
    {"random_normal", kVolatile},
    {"range_minus_multi", kNoEffect},
    {"system_user", kNodeBound},
    {"tid_block", kNoEffect},
    {"tid_offset", kNoEffect},
    {"timestamptz_hash", kNoEffect},
    {"timestamptz_hash_extended", kNoEffect},
    {"to_bin", kNoEffect},
    {"to_oct", kNoEffect},
    {"to_regdatabase", kNoEffect},
    {"to_regtypemod", kNoEffect},
    {"unicode_assigned", kNoEffect},
    {"unicode_version", kNoEffect},
    {"uuid_extract_timestamp", kNoEffect},
    {"uuid_extract_version", kNoEffect},
    {"uuidv4", kVolatile},
    {"uuidv7", kVolatile},
    {"xmltext", kNoEffect},
};

constexpr std::string_view kNodeBoundRelations[] = {
    "pg_aios",
    "pg_backend_memory_contexts",
    "pg_cursors",
    "pg_dsm_registry_allocations",
    "pg_file_settings",
    "pg_hba_file_rules",
    "pg_ident_file_mappings",
    "pg_locks",
    "pg_prepared_statements",
    "pg_prepared_xacts",
    "pg_replication_origin_status",
    "pg_replication_slots",
    "pg_sequences",
    "pg_settings",
    "pg_shmem_allocations",
    "pg_shmem_allocations_numa",
};
constexpr std::string_view kNewerTypes[] = {"oid8", "regdatabase"}; // of PostgreSQL 19
// Only CREATE TABLE accepts the serial types; pg_type does not list them.
constexpr std::string_view kSerialTypes[] = {"bigserial", "serial", "serial2", "serial4", "serial8", "smallserial"};

// Settings that are the same on all nodes, sorted. For others, each node's postgresql.conf may have a different value.
constexpr std::string_view kSameEverywhere[] = {
    "application_name",
    "block_size",
    "bytea_output",
    "client_encoding",
    "datestyle",
    "extra_float_digits",
    "integer_datetimes",
    "intervalstyle",
    "is_superuser",
    "lc_collate",
    "lc_ctype",
    "max_function_args",
    "max_identifier_length",
    "max_index_keys",
    "role",
    "search_path",
    "segment_size",
    "server_encoding",
    "server_version",
    "server_version_num",
    "session_authorization",
    "standard_conforming_strings",
    "timezone",
    "wal_block_size",
};
static_assert(std::ranges::is_sorted(kSameEverywhere));
static_assert(std::ranges::is_sorted(kFunctions, {}, &NamedEffects::name));
static_assert(std::ranges::is_sorted(kOtherVersions, {}, &NamedEffects::name));
static_assert(std::ranges::is_sorted(kOperators));
static_assert(std::ranges::is_sorted(kTypes));
static_assert(std::ranges::is_sorted(kNodeBoundRelations));

constexpr bool matches(std::string_view pattern, std::string_view name) {
    return pattern.ends_with('*') ? name.starts_with(pattern.substr(0, pattern.size() - 1)) : name == pattern;
}

bool is_catalog_type(std::string_view name) {
    return std::ranges::binary_search(kTypes, name) || std::ranges::binary_search(kNewerTypes, name);
}

// The generated table with kSpecial applied, computed at compile time.
constexpr auto kFunctionEffects = [] {
    std::array<NamedEffects, std::size(kFunctions)> table{};
    std::ranges::copy(kFunctions, table.begin());
    for (const NamedEffects &special : kSpecial) {
        for (auto at = std::ranges::lower_bound(table, special.name.substr(0, special.name.find('*')), {},
                                                &NamedEffects::name);
             at != table.end() && matches(special.name, at->name); ++at) {
            at->effects = special.effects;
        }
    }
    return table;
}();

} // namespace

std::optional<uint32_t> builtin_function_effects(std::string_view name) {
    const auto at = std::ranges::lower_bound(kFunctionEffects, name, {}, &NamedEffects::name);
    if (at != kFunctionEffects.end() && at->name == name) {
        return at->effects;
    }
    const auto other = std::ranges::lower_bound(kOtherVersions, name, {}, &NamedEffects::name);
    if (other != std::end(kOtherVersions) && other->name == name) {
        return other->effects;
    }
    if (name.starts_with("pg_stat_get_")) { // every version adds some
        return kNodeBound;
    }
    // A type's name called like a function is a cast.
    return is_catalog_type(name) ? std::optional<uint32_t>(kNoEffect) : std::nullopt;
}

bool builtin_reads_catalog(std::string_view name) {
    constexpr std::string_view kPrefixes[] = {"to_reg", "has_", "current_schema", "format_type", "row_security", "acl"};
    const bool is_named_so = std::ranges::any_of(kPrefixes, [name](auto prefix) { return name.starts_with(prefix); }) ||
                             name.starts_with("pg_") || name.ends_with("_description") ||
                             (name.starts_with("reg") && !name.starts_with("regexp") && !name.starts_with("regr_"));
    return is_named_so && (builtin_function_effects(name) || is_builtin_type(name));
}

bool builtin_runs_queries(std::string_view name) { return builtin_function_effects(name) == kRunsAnything; }

bool is_same_on_all_nodes(std::string_view setting) { return std::ranges::binary_search(kSameEverywhere, setting); }

bool is_builtin_operator(std::string_view name) { return std::ranges::binary_search(kOperators, name); }

bool is_builtin_type(std::string_view name) {
    return is_catalog_type(name) || std::ranges::binary_search(kSerialTypes, name);
}

uint32_t builtin_relation_effects(std::string_view name) {
    if (name.starts_with("pg_stat_") || name.starts_with("pg_statio_") ||
        std::ranges::binary_search(kNodeBoundRelations, name)) {
        return kNodeBound | (name == "pg_prepared_statements" ? uint32_t{kNamesPrepared} : 0);
    }
    return kNoEffect;
}

} // namespace pgbalancer
