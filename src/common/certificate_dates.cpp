#include "common/certificate_dates.h"

#include "common/c_handle.h"
#include "common/edited_file.h"
#include "common/timestamp.h"

#include <ctime>
#include <openssl/err.h>
#include <openssl/pem.h>

namespace pgbalancer {

std::string certificate_date_problem(const std::string &path) {
    constexpr size_t kMostCertificateBytes = 16 << 20;
    const auto file = read_edited_file(path, kMostCertificateBytes);
    if (!file) {
        return {};
    }
    const std::string_view text = file->text.view();
    const CHandle<BIO, BIO_free_all> reader(BIO_new_mem_buf(text.data(), static_cast<int>(text.size())));
    const CHandle<X509, X509_free> certificate(PEM_read_bio_X509_AUX(reader.get(), nullptr, nullptr, nullptr));
    ERR_clear_error();
    tm begins{};
    tm ends{};
    if (!certificate || ASN1_TIME_to_tm(X509_get0_notBefore(certificate.get()), &begins) != 1 ||
        ASN1_TIME_to_tm(X509_get0_notAfter(certificate.get()), &ends) != 1) {
        return {};
    }
    const int64_t now_s = time(nullptr);
    if (const int64_t ends_s = timegm(&ends); ends_s <= now_s) {
        return path + ": the certificate expired on " + utc_time(ends_s * 1000000);
    }
    return timegm(&begins) > now_s ? path + ": the certificate is not valid yet" : std::string();
}

} // namespace pgbalancer
