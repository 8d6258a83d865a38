// KernelTls: what is missing for it, and what follows from records that are no data.
#include "child/protocol/tls_stream.h"

#include "common/unique_fd.h"

#include <cerrno>
#include <sys/socket.h>

#include "unit/test.h"

using namespace pgbalancer;

bool contains(const std::string &text, const char *part) { return text.find(part) != std::string::npos; }

// OpenSSL_version_num() is 0xMNN00PP0.
TEST(it_takes_a_library_and_a_kernel) {
    const bool old = contains(missing_for_kernel_tls(0x30000130, ENOTCONN), "OpenSSL 3.5.7");
    const bool almost = contains(missing_for_kernel_tls(0x30500060, ENOTCONN), "OpenSSL 3.5.7");
    const bool fine = missing_for_kernel_tls(0x30500070, ENOTCONN).empty();
    const bool later = missing_for_kernel_tls(0x40000000, ENOTCONN).empty();
    const bool no_module = contains(missing_for_kernel_tls(0x30500070, ENOENT), "modprobe tls");
    const bool refused = contains(missing_for_kernel_tls(0x30500070, EPERM), "Operation not permitted");
    assert_true(old);
    assert_true(almost);
    assert_true(fine);
    assert_true(later);
    assert_true(no_module);
    assert_true(refused);
}

TEST(a_goodbye_is_the_end) {
    using namespace std::string_view_literals;
    assert_true(judge_record(21, "\x01\x00"sv) == TlsRecord::end);
    assert_true(judge_record(21, "\x02\x00"sv) == TlsRecord::end);     // whatever its level
    assert_true(judge_record(21, "\x01\x64"sv) == TlsRecord::nothing); // a warning
    assert_true(judge_record(21, "\x02\x5a"sv) == TlsRecord::nothing); // user_canceled: a goodbye follows
    assert_true(judge_record(23, ""sv) == TlsRecord::nothing);         // data, but none
}

TEST(what_only_openssl_could_answer_is_refused) {
    using namespace std::string_view_literals;
    assert_true(judge_record(21, "\x02\x14"sv) == TlsRecord::refused);
    assert_true(judge_record(21, "\x01"sv) == TlsRecord::refused);
    assert_true(judge_record(22, "\x18\x00\x00\x01\x00"sv) == TlsRecord::refused);
    assert_true(judge_record(99, ""sv) == TlsRecord::refused);
    const std::string alert = describe_refused(21, 20);
    const std::string keys = describe_refused(22, 24);
    const std::string again = describe_refused(22, 1);
    assert_string_equal(alert.c_str(), "TLS alert bad record mac");
    assert_true(contains(keys, "key update"));
    assert_true(contains(again, "record of type 22"));
}

// The kernel makes a record of what one call sends.
TEST(one_call_sends_one_record_at_most) {
    int ends[2];
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM, 0, ends), 0);
    std::string sent = std::string(5000, 'a') + std::string(5000, 'b');
    std::string received(sent.size(), '\0');
    const UniqueFd near(ends[0]);
    const UniqueFd far(ends[1]);
    const iovec parts[] = {{sent.data(), 5000}, {sent.data() + 5000, 5000}, {sent.data(), 1}};
    const ssize_t written = KernelTls(near.get(), {}).write(parts);
    const ssize_t arrived = recv(far.get(), received.data(), received.size(), 0);
    assert_int_equal(written, 8192);
    assert_int_equal(arrived, 8192);
    assert_memory_equal(received.data(), sent.data(), 8192);
}
