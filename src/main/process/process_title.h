// process_title.h: sets the name that ps and /proc show for a process, such as "pgbalancer: worker 0".
//
// Linux shows the memory that holds argv and, directly after it, the environment. The object is created in main(), and
// copies the environment elsewhere to free that memory.
#pragma once

#include <string>
#include <vector>

namespace pgbalancer {

class ProcessTitle {
  public:
    ProcessTitle(int argc, char **argv);
    ~ProcessTitle(); // restores the environment pointer, because exit() still reads it
    ProcessTitle(const ProcessTitle &) = delete;
    ProcessTitle &operator=(const ProcessTitle &) = delete;

    // Sets the title to "pgbalancer: NAME", and the thread's name to "pgb NAME", cut to 15 bytes.
    void set(const std::string &name);

  private:
    char *begin_ = nullptr;
    size_t size_ = 0;
    char **original_environment_ = nullptr;
    std::vector<std::string> environment_;
    std::vector<char *> environment_pointers_;
};

} // namespace pgbalancer
