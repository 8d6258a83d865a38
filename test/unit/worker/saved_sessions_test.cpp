// Sessions that a released program has saved in an upgrade are restored whole, and so are those of later programs.
#include "child/worker/saved_sessions.h"
#include "support/worker_scene.h"

#include <fstream>
#include <iterator>
#include <string>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;
using namespace pgbalancer::test;

// Has one session, after "SET work_mem = 'saved'" and a Parse of "SHOW work_mem" under the name "shown".
std::string first_version() {
    std::ifstream file("test/fuzz/corpus/saved_sessions/version_1", std::ios::binary);
    return {std::istreambuf_iterator<char>(file), {}};
}

// Returns all bytes that the restored session gets when it runs its statement, or "refused".
std::string answer_after(const std::string &state) {
    std::string heard;
    Scene scene;
    std::vector<UniqueFd> sockets(1);
    WorkerHarness::Client &client = scene.harness.make_client(sockets[0]);
    client.hear_bytes(heard);
    AdminConsole console(scene.harness.worker(), scene.harness.supervisor());
    SavedSessions sessions(scene.harness.worker(), console);
    if (!sessions.restore(state, std::move(sockets))) {
        scene.harness.abandon();
        return "refused";
    }
    sessions.resume();
    client.send(execute("shown") + kSync);
    scene.harness.settle();
    return heard;
}

TEST(a_session_of_version_1_has_its_setting_and_its_statement) {
    assert_true(answer_after(first_version()).contains("saved"));
}

TEST(fields_of_a_later_program_are_skipped) {
    StateArchive later(StateArchive::Scope::upgrade);
    later.value(1000, -5);
    later.record(1001, [&] { later.text(1, "unknown"); });
    assert_true(answer_after(first_version() + later.written()).contains("saved"));
}

TEST(an_unknown_version_and_a_cut_state_are_refused) {
    std::string state = first_version();
    assert_true(answer_after(state.substr(0, state.size() - 1)) == "refused");
    state.at(1) = 2 * 2;
    assert_true(answer_after(state) == "refused");
}
