#include "child/protocol/tls_records.h"

#include "common/c_handle.h"

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <openssl/bio.h>
#include <sys/socket.h>

namespace pgbalancer {

struct TlsRecords::Callbacks {
    static TlsRecords &of(BIO *bio) { return *static_cast<TlsRecords *>(BIO_get_data(bio)); }

    static int read(BIO *bio, char *room, int size) {
        TlsRecords &records = of(bio);
        BIO_clear_retry_flags(bio);
        const auto most = static_cast<size_t>(size);
        if (!records.arrived_.empty()) {
            const size_t n = std::min(most, records.arrived_.size());
            memcpy(room, records.arrived_.data(), n);
            records.arrived_ = records.arrived_.subspan(n);
            return static_cast<int>(n);
        }
        if (records.arrived_.data() != nullptr) { // the offered bytes are used up; do not read the socket again
            errno = EAGAIN;
            BIO_set_retry_read(bio);
            return -1;
        }
        const ssize_t n = recv(records.fd_, room, most, 0);
        records.ended_ = n == 0;
        if (n < 0 && (errno == EAGAIN || errno == EINTR)) {
            BIO_set_retry_read(bio);
        }
        return static_cast<int>(n);
    }

    static int write(BIO *bio, const char *bytes, int size) {
        TlsRecords &records = of(bio);
        BIO_clear_retry_flags(bio);
        (records.out_ != nullptr ? *records.out_ : records.rest_).append(bytes, static_cast<size_t>(size));
        return size;
    }

    static long control(BIO *bio, int what, long, void *) {
        switch (what) {
        case BIO_CTRL_FLUSH: return 1;
        case BIO_CTRL_EOF: return of(bio).ended_ ? 1 : 0;
        default: return 0;
        }
    }

    static const BIO_METHOD *method() {
        static const CHandle<BIO_METHOD, BIO_meth_free> made = [] {
            CHandle<BIO_METHOD, BIO_meth_free> method(
                BIO_meth_new(BIO_get_new_index() | BIO_TYPE_SOURCE_SINK, "records of many sockets"));
            if (method && (BIO_meth_set_read(method.get(), read) != 1 || BIO_meth_set_write(method.get(), write) != 1 ||
                           BIO_meth_set_ctrl(method.get(), control) != 1)) {
                method = nullptr;
            }
            return method;
        }();
        return made.get();
    }
};

BIO *TlsRecords::make_bio() {
    const BIO_METHOD *method = Callbacks::method();
    BIO *bio = method == nullptr ? nullptr : BIO_new(method);
    if (bio != nullptr) {
        BIO_set_data(bio, this);
        BIO_set_init(bio, 1);
    }
    return bio;
}

void TlsRecords::write_to(std::string *out) {
    out_ = out;
    if (out != nullptr && !rest_.empty()) {
        out->append(rest_);
        rest_ = {};
    }
}

void TlsRecords::send_rest() {
    if (!rest_.empty()) {
        (void)send(fd_, rest_.data(), rest_.size(), MSG_NOSIGNAL | MSG_DONTWAIT);
        rest_ = {};
    }
}

} // namespace pgbalancer
