// privileges.h: what this process may use: single privileges of root (capabilities(7)), the private keys that only root
// may read, and processors.
#pragma once

#include "common/files.h"
#include "common/result.h"

#include <string>
#include <string_view>
#include <sys/types.h>

namespace pgbalancer {

// ---- Capabilities ----
// The supervisor sets the virtual address and announces it on the network (CAP_NET_ADMIN and CAP_NET_RAW). After it has
// stopped being root, it may still listen on any port and read private keys. Processes that handle untrusted
// connections have none of these rights.

bool may_set_addresses();
// Drops both network rights, for this process and the programs that it starts (programs run as root regain them).
void drop_network_capabilities();
// Drops the other rights that switch_user() kept: reading any file and binding any port. Does nothing for root.
void drop_file_capabilities();

// These rights end with exec(), unless the first function is called before it. The next program calls the second.
void pass_on_file_capabilities();
void take_file_capabilities();

// Switches permanently from root to an account and its groups. With `network`, the network rights are kept, also for
// programs that this process starts.
Status switch_user(uid_t user, gid_t group, bool network);

// While this object exists, the process can read files that only root may read. Has no effect without that capability.
class ReadCapability {
  public:
    ReadCapability();
    ~ReadCapability();
    ReadCapability(const ReadCapability &) = delete;
    ReadCapability &operator=(const ReadCapability &) = delete;
    explicit operator bool() const { return held_; }

  private:
    bool held_ = false;
};

// ---- Private keys ----
// The supervisor can read keys that only root may read, even after it has stopped being root. It keeps these keys in
// memory for the processes that it starts, and sends them to running processes with each new configuration.

// The error message gives the reason, without the path.
Result<EditedFile> read_private_key(const std::string &path);

// For a library that opens the file itself: returns `path`, or the path of a readable copy. Valid until the key
// changes.
std::string readable_key_path(const std::string &path);

// Passes another file's contents to the processes in the same way. kept_text() is empty if none are kept.
void keep_text(const std::string &path, std::string_view text);
std::string_view kept_text(const std::string &path);

// Serialises the keys that only root may read, without zero bytes. load_root_keys() loads them in another process.
std::string root_keys_text();
void load_root_keys(std::string_view text);

// ---- Processors ----
// The cores that this process may run on: its affinity mask, so containers and taskset count. At least 1.

int available_cpus();
// Also no more than the CPU quota of its control group allows, rounded up. A container's CPU limit is such a quota.
int cpus_within_quota();

// ---- Memory ----

// Returns freed memory to the operating system; malloc() would keep it. Call this after a rare job that needed much.
void release_free_memory();

} // namespace pgbalancer
