// Who is at the door: counted over all workers and by address, and how late failures are told.
#include "child/login/login.h"

#include <memory>
#include <string>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;

SharedState make_state(uint32_t workers = 2) {
    auto state = SharedState::create({.workers = workers, .max_pool = 1, .sessions_per_worker = 4, .nodes = 1});
    if (!state) {
        abort();
    }
    return std::move(*state);
}

PeerAddress address(const char *text) { return *PeerAddress::from_text(text); }

TEST(clients_are_counted_by_address) {
    SharedState shared = make_state();
    std::vector<std::unique_ptr<DoorPlace>> places;
    for (const char *from : {"192.0.2.1", "192.0.2.1", "192.0.2.2", "2001:db8::1", "2001:db8::2:0:0:1"}) {
        places.push_back(std::make_unique<DoorPlace>(shared, static_cast<int>(places.size() % 2), address(from), 5));
    }
    const auto count = [&](const char *from) { return std::to_string(clients_at_door(shared, address(from))) + " "; };
    const auto all = [&] {
        return count("192.0.2.1") + count("192.0.2.2") + count("192.0.2.3") + count("2001:db8::3") +
               count("2001:db8:0:1::1") + std::to_string(shared.logging_in_total());
    };
    const std::string full = all();
    shared.clear_worker(1); // it has died
    const std::string half = all();
    places.erase(places.begin()); // and its clients with it
    const std::string fewer = all();
    assert_string_equal(full.c_str(), "2 1 0 2 0 5");
    assert_string_equal(half.c_str(), "1 1 0 1 0 3");
    assert_string_equal(fewer.c_str(), "0 1 0 1 0 2");
}

TEST(who_fails_often_hears_of_it_later) {
    const SharedState shared = make_state();
    const PeerAddress one = address("192.0.2.1");
    int64_t now = 1000000;
    std::string delays;
    for (int i = 0; i < 14; i++) {
        delays += std::to_string(note_failed_login(shared, one, now, 300)) + " ";
    }
    delays += "| " + std::to_string(note_failed_login(shared, address("192.0.2.2"), now, 300));
    now += 24000; // four of them are forgotten
    delays += " | " + std::to_string(note_failed_login(shared, one, now, 300));
    now += 120000;
    delays += " " + std::to_string(note_failed_login(shared, one, now, 300));
    assert_string_equal(delays.c_str(), "0 0 0 0 0 0 0 0 0 0 100 200 300 300 | 0 | 0 0");
}

// Ever so many failures are forgotten as soon as a few.
TEST(nothing_is_held_against_an_address_for_long) {
    const SharedState shared = make_state();
    const PeerAddress one = address("192.0.2.1");
    for (int i = 0; i < 10000; i++) {
        (void)note_failed_login(shared, one, 1000, 2000);
    }
    const int64_t at_once = note_failed_login(shared, one, 1000, 2000);
    const int64_t later = note_failed_login(shared, one, 1000 + 200 * 1000, 2000);
    const int64_t never = note_failed_login(shared, one, 1000, 0);
    assert_int_equal(at_once, 2000);
    assert_int_equal(later, 0);
    assert_int_equal(never, 0);
}

// With some thousand addresses that fail, next to nobody else is taken for one of them.
TEST(addresses_hardly_ever_share_their_fate) {
    const SharedState shared = make_state();
    const auto numbered = [](int network, int i) {
        return address(
            ("10." + std::to_string(network) + "." + std::to_string(i / 250) + "." + std::to_string(i % 250)).c_str());
    };
    for (int i = 0; i < 200; i++) {
        for (int failure = 0; failure < 30; failure++) {
            (void)note_failed_login(shared, numbered(1, i), 1000, 2000);
        }
    }
    int punished = 0;
    for (int i = 0; i < 1000; i++) {
        punished += note_failed_login(shared, numbered(2, i), 1000, 2000) > 0 ? 1 : 0;
    }
    assert_in_range(punished, 0, 30); // (200 / 4096)^2 of them, and a few more as these fail, too
}
