// Which pool serves a database name, across reloads. The worker has no sessions and no connections.
#include "child/base/worker_state.h"
#include "child/pool/pool_table.h"
#include "config/config_loader.h"

#include "unit/test.h"

using namespace pgbalancer;

Config config_of(const std::string &text) {
    return load_config_text("backend_hostname0 = '/node0'\n" + text, "/test.conf").config.value();
}

struct SharedMemory {
    SharedState memory =
        std::move(*SharedState::create({.workers = 2, .max_pool = 4, .sessions_per_worker = 4, .nodes = 1}));
};

struct BareWorker final : SharedMemory, Worker {
    PoolTable table{*this};

    explicit BareWorker(const std::string &text, int index = 0)
        : Worker({config_of(text), &memory, index, 1, {}, {}, {}}) {
        table.apply_configuration();
    }
    void reload(const std::string &text) {
        apply_configuration(config_of(text));
        table.apply_configuration();
    }
    std::string pools() const {
        std::string names;
        for (const auto &[key, pool] : table) {
            names += fmt::format("{}@{} ", pool->user(), pool->name());
        }
        return names;
    }

    void on_secret_fetched(uint32_t, uint64_t, const FetchedSecret &) override {}
    void on_lookup_done(uint32_t, uint64_t, const std::string *) override {}
    void on_password_checked(uint32_t, uint64_t, const PasswordCheckResult &) override {}
    void on_cancel_done(const CancelSender &) override {}
    void on_write_mandate() override {}
};

const std::string kShop = "database_name0 = shop\n";

TEST(pools_of_one_database_at_one_server_share_its_state) {
    BareWorker worker(kShop + "database_name1 = alias\ndatabase_dbname1 = shop\n"
                              "database_name2 = far\ndatabase_dbname2 = shop\ndatabase_hostname2 = '/far'\n");
    const Pool &first = worker.table.find_or_make("shop", "ann");
    const struct {
        const char *name, *user;
        bool is_same_pool, is_same_database;
    } cases[] = {{"shop", "ann", true, true},
                 {"shop", "bob", false, true},
                 {"alias", "ann", false, true},
                 {"far", "ann", false, false}};
    for (const auto &c : cases) {
        const Pool &pool = worker.table.find_or_make(c.name, c.user);
        assert_int_equal(&pool == &first, c.is_same_pool);
        assert_int_equal(&pool.database_state() == &first.database_state(), c.is_same_database);
    }
}

TEST(a_reload_replaces_a_pool_only_if_its_connections_would_differ) {
    const std::pair<std::string, bool> cases[] = {
        {kShop, false},
        {kShop + "database_dbname0 = shop\n", false},
        {kShop + "database_dbname0 = other\n", true},
        {kShop + "database_hostname0 = '/far'\n", true},
        {kShop + "database_connect_query0 = 'select 1'\n", true},
        {"database_name0 = other\n", true},
    };
    for (const auto &[text, is_replaced] : cases) {
        BareWorker worker(kShop);
        const Pool &pool = worker.table.find_or_make("shop", "ann");
        worker.reload(text + "default_pool_size = 7\n");
        assert_int_equal(pool.is_replaced(), is_replaced);
        assert_int_equal(&worker.table.find_or_make("shop", "ann") != &pool, is_replaced);
        assert_int_equal(pool.limits().pool, 7);
    }
}

TEST(unused_pools_are_forgotten_with_their_databases_and_rows) {
    BareWorker worker("");
    const int row = worker.table.find_or_make("used", "ann").row();
    worker.reload("database_name0 = '*'\ndatabase_connect_query0 = 'select 1'\n");
    worker.table.find_or_make("used", "ann").session_added(); // shares its row with the replaced pool
    (void)worker.table.find_or_make("kept", "ann");
    const int unused_row = worker.table.find_or_make("unused", "ann").row();
    worker.table.forget_unused([](const Pool &pool) { return pool.name() == "kept"; });
    assert_string_equal(worker.pools().c_str(), "ann@kept ann@used ");
    assert_int_equal(worker.table.databases().size(), 2);
    assert_true(worker.memory.pool_places(0, row).has_pool && !worker.memory.pool_places(0, unused_row).has_pool);
}

TEST(the_first_worker_makes_the_pools_of_entries_with_a_user_and_a_minimum) {
    const std::string minimum = "min_pool_size = 1\n";
    const std::string user = "database_user0 = ann\n";
    const struct {
        std::string text;
        int worker;
        const char *pools;
    } cases[] = {{kShop + user + minimum, 0, "ann@shop "},
                 {kShop + user + minimum, 1, ""},
                 {kShop + user, 0, ""},
                 {kShop + minimum, 0, ""},
                 {"database_name0 = '*'\n" + user + minimum, 0, ""}};
    for (const auto &c : cases) {
        BareWorker worker(c.text, c.worker);
        Places places(worker.memory, c.worker, {});
        worker.table.make_minimum_pools(places);
        assert_string_equal(worker.pools().c_str(), c.pools);
    }
}
