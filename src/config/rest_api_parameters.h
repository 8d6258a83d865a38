// rest_api_parameters.h: rows of the parameter table about the REST API.
#pragma once

#include "config/parameter_row.h"

namespace pgbalancer::parameters {

inline constexpr Word kVerifyClient[] = {
    {"none", value_of(VerifyClient::none)},
    {"optional", value_of(VerifyClient::optional)},
    {"required", value_of(VerifyClient::required)},
};

inline constexpr Word kLocalChanges[] = {
    {"anyone", value_of(LocalChanges::anyone)},
    {"owner", value_of(LocalChanges::owner)},
};

inline constexpr Word kRequestLogLevels[] = {
    {"info", value_of(RequestLogLevel::info)},   {"debug", value_of(RequestLogLevel::debug)},
    {"warn", value_of(RequestLogLevel::warn)},   {"warning", value_of(RequestLogLevel::warn)},
    {"error", value_of(RequestLogLevel::error)},
};

// clang-format off
inline constexpr Parameter kRestApi[] = {
    // --- REST API ---
    {"enable_rest_api", rest_api, BoolType{&Config::enable_rest_api}, "on", kRestart,
     "Serve the REST API, metrics for Prometheus and the dashboard over HTTP."},
    {"rest_api_port", rest_api, PortType{&Config::rest_api_port}, "8080", kGuardedRestart,
     "Port of the REST API."},
    {"rest_api_hostname", rest_api, TextType{&Config::rest_api_hostname, TextKind::plain}, "localhost", kGuardedRestart,
     "Host name or address the REST API listens on.",
     "'0.0.0.0' stands for every IPv4 address, '*' for every address."},
    {"rest_api_helios_port", rest_api, IntType{&Config::rest_api_helios_port, 0, 65535}, "0", kGuardedReload,
     "Port at which the REST API answers as HeliosProxy's admin API does; 9090 is its usual one.",
     "0 means none. The address, TLS, users and limits are those of the REST API."},
    {"rest_api_patroni_port", rest_api, IntType{&Config::rest_api_patroni_port, 0, 65535 - kMaxNodeNumber}, "0", kGuardedReload,
     "Port at which the REST API answers for server 0 as Patroni's does; 8008 is its usual one. Server N has this port + N.",
     "0 means none. The address, TLS, users and limits are those of the REST API. Reading takes no credentials, as there."},
    {"rest_api_patroni_scope", rest_api, TextType{&Config::rest_api_patroni_scope, TextKind::plain}, "pgbalancer", kReload,
     "Name of the cluster where it answers as Patroni: its `scope`."},
    {"rest_api_timeout", rest_api, seconds(&Config::rest_api_timeout, 100ms, 1h), "30s", kReload,
     "A request must have arrived, its answer have been taken, or the next request have begun within this time."},
    {"rest_api_max_connections", rest_api, IntType{&Config::rest_api_max_connections, 1, 100000}, "1000", kReload,
     "Connections to the REST API at a time.",
     "When there are more, those that are idle or still sending their request give way. Streams of events get half of them, and 100 at most."},
    {"rest_api_max_body_size", rest_api, BytesType{&Config::rest_api_max_body_size}, "1MB", kReload,
     "The longest body of a request.",
     "16 kB at most from callers who have not shown who they are."},
    {"rest_api_rate_limit", rest_api, IntType{&Config::rest_api_rate_limit, 0, 1000000}, "0", kReload,
     "Requests per second that one address may make.",
     "As many more may come at once after a pause of a second. 0 means no limit. Health checks do not count."},
    {"rest_api_auth", rest_api, BoolType{&Config::rest_api_auth}, "off", kGuardedReload,
     "Require a token or an API key, except for /api/v1/health and what is below it.",
     "While off, changes are accepted only at this machine's loopback addresses and the Unix-domain socket: see "
     "rest_api_local_changes."},
    {"rest_api_secret_key", rest_api, TextType{&Config::rest_api_secret_key, TextKind::secret}, "", kGuardedReload,
     "Secret that tokens are signed with (HMAC-SHA256): at least 16 bytes, better 32.",
     "A change makes all tokens invalid."},
    {"rest_api_token_expiry", rest_api, seconds(&Config::rest_api_token_expiry, 1s, kLongest), "1h", kGuardedReload,
     "How long a token is valid."},
    {"rest_api_users_file", rest_api, TextType{&Config::rest_api_users_file, TextKind::path}, "", kGuardedReload,
     "Who may log in: lines of name:role:verifier, with a role of viewer, operator or admin and a SCRAM-SHA-256 verifier."},
    {"rest_api_keys_file", rest_api, TextType{&Config::rest_api_keys_file, TextKind::path}, "", kGuardedReload,
     "API keys: lines of name:role:hash, as `bctl apikey create` writes them."},
    {"rest_api_local_changes", rest_api, choice<&Config::rest_api_local_changes>(kLocalChanges), "anyone", kGuardedReload,
     "With rest_api_auth off, whose changes are accepted: of anyone on this machine, or only of the account that pgbalancer runs "
     "as, and root (owner).",
     "Accounts are told apart on the Unix-domain socket alone, .s.PGBALANCER. and rest_api_port in unix_socket_directories: bctl "
     "finds it by itself, the dashboard can only look then."},
    {"rest_api_allow_unauthenticated_changes", rest_api, BoolType{&Config::rest_api_allow_unauthenticated_changes}, "off", kGuardedReload,
     "With rest_api_auth off, accept changes from other machines too."},
    {"rest_api_allowlist", rest_api, ListType{&Config::rest_api_allowlist, ListKind::networks}, "", kGuardedReload,
     "Addresses and networks that may use the REST API, such as '127.0.0.1, 10.0.0.0/8'.",
     "An empty list means all."},
    {"rest_api_cors_enabled", rest_api, BoolType{&Config::rest_api_cors_enabled}, "off", kGuardedReload,
     "Let pages of other origins use the REST API from a browser."},
    {"rest_api_cors_origins", rest_api, TextType{&Config::rest_api_cors_origins, TextKind::plain}, "*", kGuardedReload,
     "These origins, separated by commas, such as 'https://admin.example.com'; '*' means any."},
    {"rest_api_log_requests", rest_api, BoolType{&Config::rest_api_log_requests}, "off", kReload,
     "Write a message for each request to the REST API.",
     "What changes something is always written."},
    {"rest_api_log_level", rest_api, choice<&Config::rest_api_log_level>(kRequestLogLevels), "info", kReload,
     "Which requests: all (info), all with the client's program and sizes (debug), refused and failed ones (warn), or failed "
     "ones (error)."},
    {"rest_api_ssl_cert", rest_api, TextType{&Config::rest_api_ssl_cert, TextKind::path}, "", kGuardedReload,
     "Certificate for HTTPS, with its chain (PEM).",
     "Empty means plain HTTP. The file is read again on each reload."},
    {"rest_api_ssl_key", rest_api, TextType{&Config::rest_api_ssl_key, TextKind::path}, "", kGuardedReload,
     "Private key of rest_api_ssl_cert (PEM, without a passphrase)."},
    {"rest_api_ssl_ca_cert", rest_api, TextType{&Config::rest_api_ssl_ca_cert, TextKind::path}, "", kGuardedReload,
     "Certificate authorities (PEM), one of which must have signed the client's certificate.",
     "Empty means that clients need none."},
    {"rest_api_ssl_verify_client", rest_api, choice<&Config::rest_api_ssl_verify_client>(kVerifyClient), "required", kGuardedReload,
     "With rest_api_ssl_ca_cert, who needs a certificate: everybody, who changes something (optional), or nobody (none)."},
    {"rest_api_sql_user", rest_api, TextType{&Config::rest_api_sql_user, TextKind::plain}, "", kGuardedReload,
     "Who statements are run as that come over HTTP (POST /api/sql at rest_api_helios_port).",
     "Empty means that there are none. It logs in to pgbalancer as any client does: operators can do what this role may."},
    {"rest_api_sql_password", rest_api, TextType{&Config::rest_api_sql_password, TextKind::secret}, "", kGuardedReload,
     "Password of rest_api_sql_user."},
    {"rest_api_sql_database", rest_api, TextType{&Config::rest_api_sql_database, TextKind::plain}, "", kGuardedReload,
     "Database that they are run in.",
     "Empty means the one that is named as the user."},
    {"rest_api_sql_max_connections", rest_api, IntType{&Config::rest_api_sql_max_connections, 1, 1000}, "8", kReload,
     "So many statements may run at a time; others are refused (503).",
     "Each takes a connection to pgbalancer, which is kept for a while if the next statement can use it."},
    {"rest_api_sql_max_rows", rest_api, IntType{&Config::rest_api_sql_max_rows, 1, 100000000}, "10000", kReload,
     "A statement that returns more rows is cancelled."},
    {"rest_api_sql_max_size", rest_api, BytesType{&Config::rest_api_sql_max_size}, "8MB", kReload,
     "A statement whose rows take more, as JSON, is cancelled.",
     "That much memory may be taken a few times for each statement under way."},
    {"rest_api_sql_timeout", rest_api, seconds(&Config::rest_api_sql_timeout, 100ms, 24h), "30s", kReload,
     "A statement that takes longer is cancelled."},
};
// clang-format on

} // namespace pgbalancer::parameters
