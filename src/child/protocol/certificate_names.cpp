#include "child/protocol/certificate_names.h"

#include "common/c_handle.h"
#include "common/words.h"

#include <arpa/inet.h>
#include <openssl/x509v3.h>
#include <string_view>

namespace pgbalancer {

namespace {

std::string_view bytes_in(const ASN1_STRING *text) {
    return {reinterpret_cast<const char *>(ASN1_STRING_get0_data(text)), static_cast<size_t>(ASN1_STRING_length(text))};
}

// The 4 or 16 bytes of an IP address; empty for a host name. Like libpq, this takes short forms such as 127.1.
std::string address_bytes(const std::string &host) {
    if (in_addr four{}; inet_aton(host.c_str(), &four) != 0) {
        return {reinterpret_cast<const char *>(&four), sizeof four};
    }
    if (in6_addr six{}; inet_pton(AF_INET6, host.c_str(), &six) == 1) {
        return {reinterpret_cast<const char *>(&six), sizeof six};
    }
    return {};
}

// Case does not matter. A name that begins with "*." fits any one label in that place.
bool name_fits_host(std::string_view name, std::string_view host) {
    if (same_word(name, host)) {
        return true;
    }
    const size_t dot = host.find('.');
    return name.size() > 2 && name.starts_with("*.") && dot != 0 && dot != std::string_view::npos &&
           same_word(name.substr(1), host.substr(dot));
}

} // namespace

bool certificate_names_host(const X509 &certificate, const std::string &host) {
    const std::string address = address_bytes(host);
    const int kind_of_host = address.empty() ? GEN_DNS : GEN_IPADD;
    const CHandle<GENERAL_NAMES, GENERAL_NAMES_free> alternatives(
        static_cast<GENERAL_NAMES *>(X509_get_ext_d2i(&certificate, NID_subject_alt_name, nullptr, nullptr)));
    bool has_kind_of_host = false;
    for (int i = 0; i < sk_GENERAL_NAME_num(alternatives.get()); i++) {
        int kind = 0;
        const void *value = GENERAL_NAME_get0_value(sk_GENERAL_NAME_value(alternatives.get(), i), &kind);
        if (kind != GEN_DNS && kind != GEN_IPADD) {
            continue;
        }
        const std::string_view name = bytes_in(static_cast<const ASN1_STRING *>(value));
        const bool malformed = kind == GEN_DNS ? name.find('\0') != std::string_view::npos
                                               : name.size() != sizeof(in_addr) && name.size() != sizeof(in6_addr);
        if (malformed) {
            return false;
        }
        if (kind == GEN_DNS ? name_fits_host(name, host) : name == address) {
            return true;
        }
        has_kind_of_host = has_kind_of_host || kind == kind_of_host;
    }
    // The first common name is checked only if no alternative name has the host's type (DNS name or IP address).
    const X509_NAME *subject = X509_get_subject_name(&certificate);
    const int place = has_kind_of_host ? -1 : X509_NAME_get_index_by_NID(subject, NID_commonName, -1);
    return place >= 0 && name_fits_host(bytes_in(X509_NAME_ENTRY_get_data(X509_NAME_get_entry(subject, place))), host);
}

} // namespace pgbalancer
