#include "common/privileges.h"

#include "common/text.h"
#include "common/unique_fd.h"

#include <algorithm>
#include <cap-ng.h>
#include <cerrno>
#include <cstdlib>
#include <initializer_list>
#include <malloc.h>
#include <map>
#include <pwd.h>
#include <sched.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <unistd.h>
#include <utility>

namespace pgbalancer {

namespace {

constexpr auto kProcess = static_cast<capng_type_t>(CAPNG_EFFECTIVE | CAPNG_PERMITTED);
constexpr auto kInherited = static_cast<capng_type_t>(CAPNG_EFFECTIVE | CAPNG_PERMITTED | CAPNG_INHERITABLE);
constexpr std::initializer_list<unsigned> kNetwork = {CAP_NET_ADMIN, CAP_NET_RAW};
constexpr std::initializer_list<unsigned> kFileRights = {CAP_DAC_READ_SEARCH, CAP_NET_BIND_SERVICE};

void change(capng_act_t action, capng_type_t sets, std::initializer_list<unsigned> rights) {
    for (const unsigned right : rights) {
        capng_update(action, sets, right);
    }
}

// If the change is refused, for example by a container's filter, the rights stay as they were. An operation that lacks
// a right reports that itself.
void apply(capng_select_t sets) { [[maybe_unused]] const int refused = capng_apply(sets); }

// Dropping a right also removes it from the ambient set.
void drop_capabilities(std::initializer_list<unsigned> rights) {
    if (capng_get_caps_process() == 0) {
        change(CAPNG_DROP, kInherited, rights);
        apply(CAPNG_SELECT_CAPS);
    }
}

bool is_permitted(unsigned right) { return capng_have_capability(CAPNG_PERMITTED, right) != 0; }

constexpr size_t kMaxKeyBytes = 1 << 20;

struct RootKey {
    EditedFile file;
    UniqueFd copy; // the in-memory file whose path readable_key_path() returns
    pid_t copied_by = 0;
};

std::map<std::string, RootKey> &root_keys() {
    static std::map<std::string, RootKey> keys;
    return keys;
}

void keep(const std::string &path, EditedFile file) {
    RootKey &key = root_keys()[path];
    if (key.copied_by != getpid()) {
        key.copy.release(); // the parent's descriptor; its number may now belong to another file
    }
    if (key.file.text.view() != file.text.view()) {
        key.copy.reset();
    }
    key.file = std::move(file);
}

// Only real private keys are passed to other processes, not any file that the configuration names as a key.
bool is_private_key(std::string_view text) { return text.contains("PRIVATE KEY-----") && !text.contains('\0'); }

// Returns an in-memory copy of a key, with the strict permissions that libpq requires.
UniqueFd copy_of(std::string_view text) {
    UniqueFd fd(memfd_create("private key", MFD_CLOEXEC));
    const bool whole = fd && write(fd.get(), text.data(), text.size()) == static_cast<ssize_t>(text.size());
    return whole && fchmod(fd.get(), S_IRUSR) == 0 ? std::move(fd) : UniqueFd();
}

} // namespace

// ---- Capabilities ----

bool may_set_addresses() {
    return capng_get_caps_process() == 0 && capng_have_capability(CAPNG_EFFECTIVE, CAP_NET_ADMIN) != 0;
}

void drop_network_capabilities() { drop_capabilities(kNetwork); }

void drop_file_capabilities() {
    if (geteuid() != 0) {
        drop_capabilities(kFileRights);
    }
}

void pass_on_file_capabilities() {
    for (const unsigned right : kFileRights) {
        if (geteuid() != 0 && capng_get_caps_process() == 0 && is_permitted(right)) {
            capng_update(CAPNG_ADD, CAPNG_INHERITABLE, right);
            apply(CAPNG_SELECT_CAPS);
            prctl(PR_CAP_AMBIENT, PR_CAP_AMBIENT_RAISE, right, 0, 0);
        }
    }
}

void take_file_capabilities() {
    if (geteuid() != 0 && capng_get_caps_process() == 0) {
        change(CAPNG_DROP, CAPNG_INHERITABLE, kFileRights);
        capng_update(CAPNG_DROP, CAPNG_EFFECTIVE, CAP_DAC_READ_SEARCH); // see ReadCapability
        apply(CAPNG_SELECT_CAPS);
    }
}

Status switch_user(uid_t user, gid_t group, bool network) {
    if (capng_get_caps_process() != 0) {
        return system_error("could not read the capabilities of this process");
    }
    // In a container, root may lack some capabilities.
    const bool reads = is_permitted(CAP_DAC_READ_SEARCH);
    const bool binds = is_permitted(CAP_NET_BIND_SERVICE);
    network = network && is_permitted(CAP_NET_ADMIN) && is_permitted(CAP_NET_RAW);
    capng_clear(CAPNG_SELECT_CAPS);
    if (reads) {
        capng_update(CAPNG_ADD, CAPNG_PERMITTED, CAP_DAC_READ_SEARCH);
    }
    if (binds) {
        capng_update(CAPNG_ADD, kProcess, CAP_NET_BIND_SERVICE);
    }
    if (network) {
        change(CAPNG_ADD, kInherited, kNetwork);
    }
    if (capng_change_id(static_cast<int>(user), static_cast<int>(group), CAPNG_INIT_SUPP_GRP) != 0) {
        return system_error("could not switch to another account");
    }
    if (network && capng_get_caps_process() == 0) {
        change(CAPNG_ADD, CAPNG_AMBIENT, kNetwork);
        apply(CAPNG_SELECT_AMBIENT);
    }
    // libpq and ssh look for their files in the home directory.
    if (const passwd *account = getpwuid(user)) {
        setenv("HOME", account->pw_dir, 1);
        setenv("USER", account->pw_name, 1);
        setenv("LOGNAME", account->pw_name, 1);
    }
    // Allow core files again, as for any process that this account starts.
    prctl(PR_SET_DUMPABLE, 1);
    return Ok{};
}

ReadCapability::ReadCapability() {
    if (geteuid() != 0 && capng_get_caps_process() == 0 && is_permitted(CAP_DAC_READ_SEARCH)) {
        capng_update(CAPNG_ADD, CAPNG_EFFECTIVE, CAP_DAC_READ_SEARCH);
        held_ = capng_apply(CAPNG_SELECT_CAPS) == 0;
    }
}

ReadCapability::~ReadCapability() {
    if (held_ && capng_get_caps_process() == 0) {
        capng_update(CAPNG_DROP, CAPNG_EFFECTIVE, CAP_DAC_READ_SEARCH);
        apply(CAPNG_SELECT_CAPS);
    }
}

// ---- Private keys ----

Result<EditedFile> read_private_key(const std::string &path) {
    if (access(path.c_str(), R_OK) == 0 || errno != EACCES) {
        root_keys().erase(path);
        return read_edited_file(path, kMaxKeyBytes);
    }
    if (const ReadCapability right; right) {
        auto file = read_edited_file(path, kMaxKeyBytes);
        if (!file || !is_private_key(file->text.view())) {
            root_keys().erase(path);
            return file;
        }
        keep(path, std::move(*file));
    }
    const auto kept = root_keys().find(path);
    return kept != root_keys().end() ? Result(kept->second.file) : read_edited_file(path, kMaxKeyBytes);
}

std::string readable_key_path(const std::string &path) {
    const auto kept = root_keys().find(path);
    if (kept == root_keys().end() || access(path.c_str(), R_OK) == 0) {
        return path;
    }
    RootKey &key = kept->second;
    if (key.copied_by != getpid()) {
        key.copy.release();
    }
    if (!key.copy) {
        key.copy = copy_of(key.file.text.view());
        key.copied_by = getpid();
    }
    return key.copy ? fmt::format("/proc/self/fd/{}", key.copy.get()) : path;
}

void keep_text(const std::string &path, std::string_view text) {
    const bool fits = text.size() <= kMaxKeyBytes && !text.contains('\0');
    keep(path, {.text = SecretText(fits ? text : "")});
}

std::string_view kept_text(const std::string &path) {
    const auto kept = root_keys().find(path);
    return kept != root_keys().end() ? kept->second.file.text.view() : "";
}

// Format of each key: a line with its path, a line with owner, mode and size, and then its text.
std::string root_keys_text() {
    std::string text;
    for (const auto &[path, key] : root_keys()) {
        const std::string_view content = key.file.text.view();
        text += fmt::format("{}\n{} {} {}\n", path, key.file.owner, key.file.mode, content.size());
        text += content;
    }
    return text;
}

void load_root_keys(std::string_view text) {
    while (!text.empty()) {
        const std::string path(take_until(text, '\n'));
        std::string_view facts = take_until(text, '\n');
        const auto owner = parse_number<uid_t>(take_until(facts, ' '));
        const auto mode = parse_number<mode_t>(take_until(facts, ' '));
        const auto size = parse_number<size_t>(facts);
        if (!owner || !mode || !size || *size > text.size()) {
            return;
        }
        keep(path, {.text = SecretText(text.substr(0, *size)), .mode = *mode, .owner = *owner});
        text.remove_prefix(*size);
    }
}

// ---- Processors ----

int available_cpus() {
    cpu_set_t set;
    CPU_ZERO(&set);
    if (sched_getaffinity(0, sizeof set, &set) == 0) {
        return std::max(1, CPU_COUNT(&set));
    }
    // More than 1024 processors do not fit a cpu_set_t.
    return static_cast<int>(std::clamp(sysconf(_SC_NPROCESSORS_ONLN), 1L, 1024L));
}

namespace {

std::string text_or_empty(const std::string &path) {
    const auto text = read_file_text(path);
    return text ? text->value_or("") : "";
}

// `text` is a quota and its period, separated by a blank or a newline. "max" and -1 mean no quota.
int64_t within_quota(int64_t cpus, std::string text) {
    std::ranges::replace(text, '\n', ' ');
    std::string_view rest = text;
    const auto quota = number_or_zero<int64_t>(take_until(rest, ' '));
    const auto period = number_or_zero<int64_t>(take_until(rest, ' '));
    return quota > 0 && period > 0 ? std::min(cpus, (quota + period - 1) / period) : cpus;
}

} // namespace

int cpus_within_quota() {
    const std::string root = "/sys/fs/cgroup";
    // Version 1 of control groups, as a container sees it.
    int64_t cpus = within_quota(available_cpus(), text_or_empty(root + "/cpu/cpu.cfs_quota_us") +
                                                      text_or_empty(root + "/cpu/cpu.cfs_period_us"));
    // Version 2: this process's group, and each group above it.
    const std::string groups = "\n" + text_or_empty("/proc/self/cgroup");
    if (const size_t line = groups.find("\n0::/"); line != std::string::npos) {
        std::string_view rest = std::string_view(groups).substr(line + 4);
        for (std::string path = root + std::string(take_until(rest, '\n')); path.size() >= root.size();
             path.resize(path.rfind('/'))) {
            cpus = within_quota(cpus, text_or_empty(path + "/cpu.max"));
        }
    }
    return static_cast<int>(cpus);
}

// ---- Memory ----

void release_free_memory() {
#ifdef __GLIBC__
    malloc_trim(0);
#endif
}

} // namespace pgbalancer
