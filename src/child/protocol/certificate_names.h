// certificate_names.h: does a server's certificate name the host that was connected to? For sslmode verify-full.
//
// The rules are libpq's (PostgreSQL manual, "Client Verification of Server Certificates"). Health checks connect by
// libpq and sessions do not; with other rules a server could be up while no session can use it. Pure.
#pragma once

#include <openssl/x509.h>
#include <string>

namespace pgbalancer {

// `host` is a host name or an IP address.
bool certificate_names_host(const X509 &certificate, const std::string &host);

} // namespace pgbalancer
