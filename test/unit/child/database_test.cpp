// How soon a worker reads the catalog of a database again.
#include "child/state/database.h"

#include "unit/test.h"

using namespace pgbalancer;

int64_t next_after(int64_t took_ms, int rows) {
    CatalogVersionShm version{};
    Database database(1, "db", version);
    database.asked_ms = 1000;
    database.retry_ms = 1500;
    database.facts.begin();
    for (int row = 0; row < rows; row++) {
        database.facts.add_row({});
    }
    database.finish_facts(1000 + took_ms);
    return database.retry_ms;
}

TEST(a_slow_reading_is_not_repeated_soon) {
    assert_int_equal(next_after(10, 0), 1500);
    assert_int_equal(next_after(1000, 50000), 11000);
    assert_int_equal(next_after(1000, 0), 1500); // a small catalog was slow only because the server was busy
}
