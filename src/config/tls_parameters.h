// tls_parameters.h: rows of the parameter table about TLS: towards clients, then towards servers.
#pragma once

#include "config/parameter_row.h"
#include "config/pooler_parameters.h"

namespace pgbalancer::parameters {

// Accepts the boolean words of PostgreSQL and pgpool-II, and pgbouncer's modes.
inline constexpr Word kClientEncryption[] = {
    {"off", value_of(ClientEncryption::off)},
    {"on", value_of(ClientEncryption::on)},
    {"require", value_of(ClientEncryption::required)},
    {"verify-ca", value_of(ClientEncryption::verified)},
    {"false", value_of(ClientEncryption::off)},
    {"no", value_of(ClientEncryption::off)},
    {"0", value_of(ClientEncryption::off)},
    {"disable", value_of(ClientEncryption::off)},
    {"true", value_of(ClientEncryption::on)},
    {"yes", value_of(ClientEncryption::on)},
    {"1", value_of(ClientEncryption::on)},
    {"allow", value_of(ClientEncryption::on)},
    {"prefer", value_of(ClientEncryption::on)},
    {"verify-full", value_of(ClientEncryption::verified)},
};

inline constexpr Word kTlsVersions[] = {
    {"TLSv1.2", value_of(TlsVersion::v1_2)},
    {"TLSv1.3", value_of(TlsVersion::v1_3)},
};

// clang-format off
inline constexpr Parameter kTls[] = {
    // --- TLS ---
    {"ssl", encryption, choice<&Config::ssl>(kClientEncryption), "off", kGuardedReload,
     "Whether clients use TLS.",
     "With on, each client chooses. With require, clients must use TLS. With verify-ca, clients also need a certificate signed by "
     "ssl_ca_cert. Unix-domain sockets and cancel requests never need TLS. See 'TLS' in SECURITY.md."},
    {"ssl_cert", encryption, TextType{&Config::ssl_cert, TextKind::path}, "", kGuardedReload,
     "Certificate that pgbalancer presents to clients, followed by its chain (PEM).",
     "A reload rereads all TLS files. If a TLS file is unusable, its previous contents stay in effect."},
    {"ssl_key", encryption, TextType{&Config::ssl_key, TextKind::path}, "", kGuardedReload,
     "Private key for ssl_cert (PEM).",
     "Only the key file's owner may have access. If root owns the file, its group may also read it."},
    {"ssl_passphrase_command", encryption, TextType{&Config::ssl_passphrase_command, TextKind::command}, "", kGuardedRestart,
     "Command that prints the passphrase of ssl_key.",
     "The command runs once at startup, if the key is encrypted. %p is replaced by a prompt."},
    {"ssl_ca_cert", encryption, TextType{&Config::ssl_ca_cert, TextKind::path}, "", kGuardedReload,
     "Certificate authorities that verify client certificates (PEM).",
     "If empty, pgbalancer does not request client certificates. A client certificate from an unlisted authority is ignored, or "
     "refused if ssl is verify-ca."},
    {"ssl_crl_file", encryption, TextType{&Config::ssl_crl_file, TextKind::path}, "", kGuardedReload,
     "Revocation lists for client certificates (PEM), one for each authority in ssl_ca_cert."},
    {"ssl_min_protocol_version", encryption, choice<&Config::ssl_min_protocol_version>(kTlsVersions), "TLSv1.2", kGuardedReload,
     "Oldest TLS version that clients may use."},
    {"ssl_ciphers", encryption, TextType{&Config::ssl_ciphers, TextKind::plain}, "HIGH:!aNULL:!kRSA", kGuardedReload,
     "Ciphers for TLS 1.2, in OpenSSL's syntax.",
     "Empty means the system default."},
    {"ssl_tls13_ciphers", encryption, TextType{&Config::ssl_tls13_ciphers, TextKind::plain}, "", kGuardedReload,
     "Cipher suites for TLS 1.3, separated by colons.",
     "Empty means the system default."},
    {"ssl_ecdh_curve", encryption, TextType{&Config::ssl_ecdh_curve, TextKind::plain}, "X25519:prime256v1", kGuardedReload,
     "Key exchange groups in order of preference, separated by colons.",
     "The default groups are much faster than P-384. Empty means the system default."},
    {"ssl_dh_params_file", encryption, TextType{&Config::ssl_dh_params_file, TextKind::path}, "", kGuardedReload,
     "Diffie-Hellman parameters (PEM) for TLS 1.2 clients that do not support elliptic curves.",
     "If empty, TLS 1.2 clients without elliptic curves are refused."},
    {"ssl_prefer_server_ciphers", encryption, BoolType{&Config::ssl_prefer_server_ciphers}, "on", kGuardedReload,
     "Uses pgbalancer's order of cipher preference instead of the client's."},
    {"ssl_ktls", encryption, BoolType{&Config::ssl_ktls}, "off", kGuardedReload,
     "Lets the kernel encrypt client connections.",
     "Kernel TLS saves memory and lets TLS clients move between workers. Kernel TLS needs OpenSSL 3.5.7 or later, the kernel module "
     "tls, and a cipher that the kernel supports. If a requirement is not met, OpenSSL encrypts the connection."},
    {"backend_sslmode", encryption, choice<&Config::backend_sslmode>(kSslModes), "allow", kGuardedReload,
     "Whether connections to the servers use TLS, like sslmode in libpq.",
     "With allow, pgbalancer uses TLS only if the server demands it. With prefer, pgbalancer uses TLS if the server offers it. With "
     "require, TLS is mandatory. The mode verify-ca also checks the certificate against backend_ssl_ca_cert. The mode verify-full "
     "also checks that the certificate names backend_hostnameN. The mode applies to sessions, health checks and operations. "
     "Unix-domain sockets are never encrypted."},
    {"backend_ssl_ca_cert", encryption, TextType{&Config::backend_ssl_ca_cert, TextKind::authorities}, "", kGuardedReload,
     "Certificate authorities that verify the servers' certificates (PEM).",
     "If this file is set, backend_sslmode = require also verifies certificates. The value system selects the operating system's "
     "authorities and needs verify-full."},
    {"backend_ssl_crl_file", encryption, TextType{&Config::backend_ssl_crl_file, TextKind::path}, "", kGuardedReload,
     "Revocation lists for the servers' certificates (PEM)."},
    {"backend_ssl_cert", encryption, TextType{&Config::backend_ssl_cert, TextKind::path}, "", kGuardedReload,
     "Client certificate that pgbalancer presents to the servers (PEM)."},
    {"backend_ssl_key", encryption, TextType{&Config::backend_ssl_key, TextKind::path}, "", kGuardedReload,
     "Private key for backend_ssl_cert (PEM).",
     "The file needs the same permissions as ssl_key."},
};
// clang-format on

} // namespace pgbalancer::parameters
