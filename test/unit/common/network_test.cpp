// Which addresses are this machine's.
#include "common/network.h"

#include "unit/test.h"

using namespace pgbalancer;

TEST(local_host_names_are_recognized) {
    for (const char *host : {"localhost", "127.0.0.1", "127.0.1.1", "::1", "/var/run/postgresql"}) {
        assert_true(is_local_host(host));
    }
    for (const char *host : {"", "db1", "localhost.example.com", "10.0.0.1", "::2"}) {
        assert_false(is_local_host(host));
    }
}

TEST(own_addresses_are_recognized) {
    assert_true(is_own_address("127.0.0.1"));
    for (const char *address : {"192.0.2.1", "2001:db8::1", "localhost", ""}) { // the first two are nobody's
        assert_false(is_own_address(address));
    }
}
