// The process title takes the memory of the environment.
#include "main/process/daemon.h"

#include <cstdlib>
#include <string>
#include <sys/wait.h>
#include <unistd.h>

#include "unit/test.h"

using namespace pgbalancer;

// A library may set a variable before main(), and read one during exit().
TEST(the_environment_can_be_read_after_the_title_has_ended) {
    const pid_t child = fork();
    if (child == 0) {
        setenv("BEFORE_MAIN", "1", 1);
        {
            char name[] = "pgbalancer";
            char *argv[] = {name, nullptr};
            const ProcessTitle title(1, argv);
            for (int i = 0; i < 1000; i++) {
                setenv(("VARIABLE" + std::to_string(i)).c_str(), "1", 1);
            }
        }
        _exit(getenv("NEVER_SET") == nullptr && getenv("BEFORE_MAIN") != nullptr ? 0 : 1);
    }
    int status = -1;
    assert_int_equal(waitpid(child, &status, 0), child);
    assert_int_equal(status, 0);
}
