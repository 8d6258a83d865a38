#include "common/private_keys.h"

#include "common/number_text.h"
#include "common/rights.h"
#include "common/unique_fd.h"
#include "common/words.h"

#include <cerrno>
#include <map>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>
#include <utility>

namespace pgbalancer {

namespace {

constexpr size_t kMostKeyBytes = 1 << 20;

struct GuardedKey {
    EditedFile file;
    UniqueFd copy; // the in-memory file whose path private_key_name() returns
    pid_t copied_by = 0;
};

std::map<std::string, GuardedKey> &guarded_keys() {
    static std::map<std::string, GuardedKey> keys;
    return keys;
}

void keep(const std::string &path, EditedFile file) {
    GuardedKey &key = guarded_keys()[path];
    if (key.copied_by != getpid()) {
        key.copy.release(); // the parent's descriptor; its number may now belong to another file
    }
    if (key.file.text.view() != file.text.view()) {
        key.copy.reset();
    }
    key.file = std::move(file);
}

// Only real private keys are passed to other processes, not any file that the configuration names as a key.
bool is_private_key(std::string_view text) {
    return text.find("PRIVATE KEY-----") != std::string_view::npos && text.find('\0') == std::string_view::npos;
}

// Returns an in-memory copy of a key, with the strict permissions that libpq requires.
UniqueFd copy_of(std::string_view text) {
    UniqueFd fd(memfd_create("private key", MFD_CLOEXEC));
    const bool whole = fd && write(fd.get(), text.data(), text.size()) == static_cast<ssize_t>(text.size());
    return whole && fchmod(fd.get(), S_IRUSR) == 0 ? std::move(fd) : UniqueFd();
}

} // namespace

Result<EditedFile> read_private_key(const std::string &path) {
    if (access(path.c_str(), R_OK) == 0 || errno != EACCES) {
        guarded_keys().erase(path);
        return read_edited_file(path, kMostKeyBytes);
    }
    if (const ReadingRight right; right) {
        auto file = read_edited_file(path, kMostKeyBytes);
        if (!file || !is_private_key(file->text.view())) {
            guarded_keys().erase(path);
            return file;
        }
        keep(path, std::move(*file));
    }
    const auto kept = guarded_keys().find(path);
    return kept != guarded_keys().end() ? Result(kept->second.file) : read_edited_file(path, kMostKeyBytes);
}

std::string private_key_name(const std::string &path) {
    const auto kept = guarded_keys().find(path);
    if (kept == guarded_keys().end() || access(path.c_str(), R_OK) == 0) {
        return path;
    }
    GuardedKey &key = kept->second;
    if (key.copied_by != getpid()) {
        key.copy.release();
    }
    if (!key.copy) {
        key.copy = copy_of(key.file.text.view());
        key.copied_by = getpid();
    }
    return key.copy ? "/proc/self/fd/" + std::to_string(key.copy.get()) : path;
}

// Format of each key: a line with its path, a line with owner, mode and size, and then its text.
std::string guarded_keys_text() {
    std::string text;
    for (const auto &[path, key] : guarded_keys()) {
        const std::string_view content = key.file.text.view();
        text += path + "\n" + std::to_string(key.file.owner) + " " + std::to_string(key.file.mode) + " " +
                std::to_string(content.size()) + "\n";
        text += content;
    }
    return text;
}

void take_guarded_keys(std::string_view text) {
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

} // namespace pgbalancer
