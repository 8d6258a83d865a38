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
     "Serves the REST API, the Prometheus metrics and the dashboard over HTTP."},
    {"rest_api_port", rest_api, PortType{&Config::rest_api_port}, "8080", kGuardedRestart,
     "Port of the REST API."},
    {"rest_api_hostname", rest_api, TextType{&Config::rest_api_hostname, TextKind::plain}, "localhost", kGuardedRestart,
     "Host name or address on which the REST API listens.",
     "'0.0.0.0' means all IPv4 addresses, and '*' means all addresses."},
    {"rest_api_helios_port", rest_api, IntType{&Config::rest_api_helios_port, 0, 65535}, "0", kGuardedReload,
     "Port for the HeliosProxy-compatible admin API, usually 9090.",
     "0 disables this API. The address, TLS settings, users and limits of the REST API apply."},
    {"rest_api_patroni_port", rest_api, IntType{&Config::rest_api_patroni_port, 0, 65535 - kMaxNodeNumber}, "0", kGuardedReload,
     "Base port of the Patroni-compatible API, which has one port per node; usually 8008.",
     "Node N uses this port plus N. 0 disables this API. The REST API's settings apply, but reading needs no credentials."},
    {"rest_api_patroni_scope", rest_api, TextType{&Config::rest_api_patroni_scope, TextKind::plain}, "pgbalancer", kReload,
     "Cluster name that the Patroni-compatible API reports as its scope."},
    {"rest_api_timeout", rest_api, seconds(&Config::rest_api_timeout, 100ms, 1h), "30s", kReload,
     "Maximum time for an HTTP client to send a request, read a response, or stay idle."},
    {"rest_api_max_connections", rest_api, IntType{&Config::rest_api_max_connections, 1, 100000}, "1000", kReload,
     "Maximum number of connections to the REST API.",
     "At the limit, connections without a complete request are closed first. Event streams may use half of the connections, up to "
     "100."},
    {"rest_api_max_body_size", rest_api, BytesType{&Config::rest_api_max_body_size}, "1MB", kReload,
     "Maximum size of a request body.",
     "Without credentials, and always with rest_api_auth = off, a body is limited to 16 kB."},
    {"rest_api_rate_limit", rest_api, IntType{&Config::rest_api_rate_limit, 0, 1000000}, "0", kReload,
     "Maximum number of requests per second from one address.",
     "A client may send twice this many requests in one burst. Requests to the health endpoints are not counted. 0 means no limit."},
    {"rest_api_auth", rest_api, BoolType{&Config::rest_api_auth}, "off", kGuardedReload,
     "Requires a token or an API key, except for the health endpoints, login and dashboard files.",
     "When off, only callers on this machine can make changes by default; see rest_api_local_changes."},
    {"rest_api_secret_key", rest_api, TextType{&Config::rest_api_secret_key, TextKind::secret}, "", kGuardedReload,
     "Secret that signs tokens (HMAC-SHA256).",
     "Use at least 16 bytes, preferably 32. Changing the secret invalidates all tokens."},
    {"rest_api_token_expiry", rest_api, seconds(&Config::rest_api_token_expiry, 1s, kLongest), "1h", kGuardedReload,
     "How long a token is valid."},
    {"rest_api_users_file", rest_api, TextType{&Config::rest_api_users_file, TextKind::path}, "", kGuardedReload,
     "File with the REST API users, one name:role:verifier per line.",
     "The role is viewer, operator or admin. The verifier uses SCRAM-SHA-256."},
    {"rest_api_keys_file", rest_api, TextType{&Config::rest_api_keys_file, TextKind::path}, "", kGuardedReload,
     "File with the API keys, one name:role:hash per line, as written by `bctl apikey create`."},
    {"rest_api_local_changes", rest_api, choice<&Config::rest_api_local_changes>(kLocalChanges), "anyone", kGuardedReload,
     "Which local accounts may make changes when rest_api_auth is off.",
     "With owner, only root and pgbalancer's own account may make changes, through the API's Unix-domain socket. The socket is "
     ".s.PGBALANCER.PORT in unix_socket_directories, where PORT is rest_api_port. bctl finds that socket automatically; the "
     "dashboard becomes read-only."},
    {"rest_api_allow_unauthenticated_changes", rest_api, BoolType{&Config::rest_api_allow_unauthenticated_changes}, "off", kGuardedReload,
     "Accepts changes from other machines when rest_api_auth is off."},
    {"rest_api_allowlist", rest_api, ListType{&Config::rest_api_allowlist, ListKind::networks}, "", kGuardedReload,
     "Addresses and networks that may use the REST API, such as '127.0.0.1, 10.0.0.0/8'.",
     "An empty list allows all addresses."},
    {"rest_api_cors_enabled", rest_api, BoolType{&Config::rest_api_cors_enabled}, "off", kGuardedReload,
     "Lets web pages from rest_api_cors_origins call the REST API."},
    {"rest_api_cors_origins", rest_api, TextType{&Config::rest_api_cors_origins, TextKind::plain}, "*", kGuardedReload,
     "Comma-separated origins that may call the REST API, such as 'https://admin.example.com'.",
     "'*' allows all origins, but their changes need a token or API key."},
    {"rest_api_log_requests", rest_api, BoolType{&Config::rest_api_log_requests}, "off", kReload,
     "Logs requests to the REST API.",
     "Requests that make changes are always logged."},
    {"rest_api_log_level", rest_api, choice<&Config::rest_api_log_level>(kRequestLogLevels), "info", kReload,
     "Which requests rest_api_log_requests logs.",
     "The level info logs all requests, and debug adds the user agent and sizes. The level warn logs HTTP status 400 and above; "
     "error logs 500 and above."},
    {"rest_api_ssl_cert", rest_api, TextType{&Config::rest_api_ssl_cert, TextKind::path}, "", kGuardedReload,
     "Certificate for HTTPS, followed by its chain (PEM).",
     "Empty means plain HTTP. A reload rereads the file."},
    {"rest_api_ssl_key", rest_api, TextType{&Config::rest_api_ssl_key, TextKind::path}, "", kGuardedReload,
     "Private key for rest_api_ssl_cert (PEM, without a passphrase)."},
    {"rest_api_ssl_ca_cert", rest_api, TextType{&Config::rest_api_ssl_ca_cert, TextKind::path}, "", kGuardedReload,
     "Certificate authorities that verify the certificates of HTTPS clients (PEM).",
     "If empty, clients need no certificate."},
    {"rest_api_ssl_verify_client", rest_api, choice<&Config::rest_api_ssl_verify_client>(kVerifyClient), "required", kGuardedReload,
     "Which requests need a client certificate if rest_api_ssl_ca_cert is set.",
     "With required, all requests need a certificate. With optional, only requests that make changes need a certificate."},
    {"rest_api_sql_user", rest_api, TextType{&Config::rest_api_sql_user, TextKind::plain}, "", kGuardedReload,
     "Database user for SQL over HTTP (POST /api/sql on rest_api_helios_port).",
     "Every REST API user with the role operator or admin gets all privileges of this database user. Empty disables SQL over HTTP."},
    {"rest_api_sql_password", rest_api, TextType{&Config::rest_api_sql_password, TextKind::secret}, "", kGuardedReload,
     "Password of rest_api_sql_user."},
    {"rest_api_sql_database", rest_api, TextType{&Config::rest_api_sql_database, TextKind::plain}, "", kGuardedReload,
     "Database for SQL over HTTP.",
     "Empty means the database named like rest_api_sql_user."},
    {"rest_api_sql_max_connections", rest_api, IntType{&Config::rest_api_sql_max_connections, 1, 1000}, "8", kReload,
     "Maximum number of concurrent statements for SQL over HTTP.",
     "Further requests get status 503. Each running statement counts toward max_client_conn."},
    {"rest_api_sql_max_rows", rest_api, IntType{&Config::rest_api_sql_max_rows, 1, 100000000}, "10000", kReload,
     "Cancels a statement sent over HTTP if its result exceeds this many rows."},
    {"rest_api_sql_max_size", rest_api, BytesType{&Config::rest_api_sql_max_size}, "8MB", kReload,
     "Cancels a statement sent over HTTP if its JSON result exceeds this size.",
     "Each running statement can use a few times this size in memory."},
    {"rest_api_sql_timeout", rest_api, seconds(&Config::rest_api_sql_timeout, 100ms, 24h), "30s", kReload,
     "Cancels a statement sent over HTTP if it runs longer than this time."},
};
// clang-format on

} // namespace pgbalancer::parameters
