// tls_parameters.h: rows of the parameter table about TLS: towards clients, then towards servers.
#pragma once

#include "config/parameter_row.h"
#include "config/pooler_parameters.h"

namespace pgbalancer::parameters {

// PostgreSQL's and pgpool-II's words for a switch, and pgbouncer's modes.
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
     "TLS towards clients: off, on (each client decides), require, or verify-ca (clients need a certificate of ssl_ca_cert).",
     "On Unix-domain sockets there is none, nor is it required there. Requests to cancel a statement are taken either way. "
     "doc/TLS.md has more."},
    {"ssl_cert", encryption, TextType{&Config::ssl_cert, TextKind::path}, "", kGuardedReload,
     "Certificate that clients are shown, followed by its chain (PEM).",
     "This and the next files are read again on each reload. A file that cannot be used keeps what it had before, and the "
     "others are taken over."},
    {"ssl_key", encryption, TextType{&Config::ssl_key, TextKind::path}, "", kGuardedReload,
     "Private key of ssl_cert (PEM).",
     "Only its owner may have access, or root's group if it is root's, as with PostgreSQL."},
    {"ssl_passphrase_command", encryption, TextType{&Config::ssl_passphrase_command, TextKind::command}, "", kGuardedRestart,
     "Command that writes the passphrase of ssl_key to its standard output.",
     "It is run once, at the start, and only if the key is encrypted. %p stands for a question to whoever is asked."},
    {"ssl_ca_cert", encryption, TextType{&Config::ssl_ca_cert, TextKind::path}, "", kGuardedReload,
     "Certificate authorities (PEM) whose certificates clients can identify themselves with.",
     "Empty means that clients are not asked for one. Others than these are good for nothing, but no obstacle unless ssl is verify-ca."},
    {"ssl_crl_file", encryption, TextType{&Config::ssl_crl_file, TextKind::path}, "", kGuardedReload,
     "Lists of client certificates that are revoked (PEM), one for each authority of ssl_ca_cert."},
    {"ssl_min_protocol_version", encryption, choice<&Config::ssl_min_protocol_version>(kTlsVersions), "TLSv1.2", kGuardedReload,
     "The lowest version of TLS that clients may use."},
    {"ssl_ciphers", encryption, TextType{&Config::ssl_ciphers, TextKind::plain}, "HIGH:!aNULL:!kRSA", kGuardedReload,
     "Ciphers for TLS 1.2, as in ciphers(1).",
     "Empty leaves it to the system's openssl.cnf, in this and the next three."},
    {"ssl_tls13_ciphers", encryption, TextType{&Config::ssl_tls13_ciphers, TextKind::plain}, "", kGuardedReload,
     "Cipher suites for TLS 1.3, separated by colons."},
    {"ssl_ecdh_curve", encryption, TextType{&Config::ssl_ecdh_curve, TextKind::plain}, "X25519:prime256v1", kGuardedReload,
     "Groups for the key exchange, separated by colons, the best first.",
     "These two take a tenth of the time that P-384 takes."},
    {"ssl_dh_params_file", encryption, TextType{&Config::ssl_dh_params_file, TextKind::path}, "", kGuardedReload,
     "Parameters (PEM) for clients with TLS 1.2 that know no elliptic curves.",
     "Empty means that such clients are refused."},
    {"ssl_prefer_server_ciphers", encryption, BoolType{&Config::ssl_prefer_server_ciphers}, "on", kGuardedReload,
     "Choose by the order given here, not by the client's."},
    {"ssl_ktls", encryption, BoolType{&Config::ssl_ktls}, "off", kGuardedReload,
     "Leave encryption to the kernel once a client has connected, so that it needs no more memory than a plain one, and can change workers.",
     "Takes OpenSSL 3.5.7 and the kernel's module tls. Without them, and for ciphers that the kernel does not have, OpenSSL goes on. "
     "doc/TLS.md has more."},
    {"backend_sslmode", encryption, choice<&Config::backend_sslmode>(kSslModes), "allow", kGuardedReload,
     "How connections to servers are encrypted, with the meaning of libpq's sslmode.",
     "allow: only where the server insists on it. prefer: where it can. require: always, without looking whom the certificate "
     "names. verify-ca: only if backend_ssl_ca_cert vouches for the certificate; verify-full: and if it names backend_hostnameN. "
     "Sessions, health checks and operations all connect like this; a Unix-domain socket is never encrypted."},
    {"backend_ssl_ca_cert", encryption, TextType{&Config::backend_ssl_ca_cert, TextKind::authorities}, "", kGuardedReload,
     "File with the certificates that vouch for the servers', in PEM format.",
     "If set, a certificate is also looked at with sslmode require, as libpq does. The word system stands for the "
     "authorities that the operating system trusts, and takes verify-full."},
    {"backend_ssl_crl_file", encryption, TextType{&Config::backend_ssl_crl_file, TextKind::path}, "", kGuardedReload,
     "File with certificates that are revoked, in PEM format."},
    {"backend_ssl_cert", encryption, TextType{&Config::backend_ssl_cert, TextKind::path}, "", kGuardedReload,
     "File with the certificate that servers are shown if they ask for one, in PEM format."},
    {"backend_ssl_key", encryption, TextType{&Config::backend_ssl_key, TextKind::path}, "", kGuardedReload,
     "File with the key of backend_ssl_cert, in PEM format.",
     "Only its owner may have access to it; to one of root's, also its group may."},
};
// clang-format on

} // namespace pgbalancer::parameters
