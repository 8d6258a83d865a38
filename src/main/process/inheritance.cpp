#include "main/process/inheritance.h"

#include "common/passwords.h"
#include "common/privileges.h"
#include "common/state_archive.h"
#include "common/text.h"
#include "ipc/control_channel.h"

#include <algorithm>
#include <csignal>
#include <cstdlib>
#include <fcntl.h>
#include <filesystem>
#include <sys/auxv.h>
#include <sys/prctl.h>
#include <unistd.h>

namespace pgbalancer {

namespace {

constexpr const char *kManifestVariable = "PGBALANCER_UPGRADE_MANIFEST";
constexpr const char *kFailureVariable = "PGBALANCER_UPGRADE_FAILURE";
// Covers the saved sessions too. Raise it only for a change that an earlier program must not skip.
constexpr uint32_t kManifestVersion = 1;

using TextPairs = std::vector<std::pair<std::string, std::string>>;

void carry_pairs(StateArchive &archive, StateArchive::Field number, TextPairs &pairs) {
    archive.list(number, pairs, [&archive](auto &pair) {
        archive.field(1, pair.first);
        archive.field(2, pair.second);
    });
}

void carry_layers(StateArchive &archive, ConfigLayers &layers) {
    std::vector<std::pair<Layer, std::string>> texts(layers.texts.begin(), layers.texts.end());
    TextPairs included(layers.included.begin(), layers.included.end());
    archive.list(1, texts, [&archive](auto &text) {
        text.first = Layer{archive.value(1, static_cast<uint8_t>(text.first))};
        archive.field(2, text.second);
    });
    archive.field(2, layers.directory);
    carry_pairs(archive, 3, included);
    layers.texts.insert(texts.begin(), texts.end());
    layers.included.insert(included.begin(), included.end());
}

// Returns the format's version. The fields up to 5 never change, so that any program can fall back.
uint32_t carry_manifest(StateArchive &archive, Inheritance &own) {
    const uint32_t version = archive.value(1, archive.is_restoring() ? 0 : kManifestVersion);
    archive.field(2, own.former_program);
    archive.field(3, own.program);
    archive.field(4, own.config_file);
    archive.field(5, own.is_in_foreground);
    archive.require(version == kManifestVersion);
    archive.field(6, own.former_version);
    archive.record(7, [&] { carry_layers(archive, own.former_layers); });
    carry_pairs(archive, 8, own.fixed);
    archive.field(9, own.ssl_passphrase);
    archive.list(10, own.kept.all, [&archive](KeptDescriptors::Kept &kept) {
        archive.field(1, kept.key);
        archive.field(2, kept.name);
        archive.field(3, kept.fd);
    });
    archive.list(11, own.workers, [&archive](SavedWorker &worker) {
        archive.field(1, worker.state);
        archive.list(2, worker.sockets, [&archive](int &socket) { archive.field(1, socket); });
    });
    archive.list(12, own.console_holds, [&archive](auto &hold) {
        static constexpr uint64_t kReasons[] = {kHoldConsolePause, kHoldKill, kHoldSuspend, kHoldDisable};
        archive.field(1, hold.first);
        archive.flags(2, hold.second, kReasons);
    });
    archive.field(13, own.paused_since_us);
    archive.field(14, own.held_since_us);
    archive.field(15, own.last_connection_number);
    archive.field(16, own.sessions);
    archive.field(17, own.ended_sessions);
    archive.field(18, own.had_primary);
    archive.field(19, own.has_served);
    archive.field(20, own.led_term);
    archive.field(21, own.led_until_us);
    archive.field(22, own.defaults_digest);
    archive.field(23, own.disconnected);
    archive.field(24, own.former_edition);
    return version;
}

std::string take_variable(const char *name) {
    const char *value = getenv(name);
    std::string text = value != nullptr ? value : "";
    unsetenv(name);
    return text;
}

template <class Visit> void for_each_saved_descriptor(const Inheritance &own, Visit visit) {
    visit(own.manifest);
    visit(own.former_program);
    for (const SavedWorker &worker : own.workers) {
        visit(worker.state);
        std::ranges::for_each(worker.sockets, visit);
    }
}

} // namespace

// ---- KeptDescriptors ----

std::vector<std::pair<UniqueFd, std::string>> KeptDescriptors::take(std::string_view key) {
    std::vector<std::pair<UniqueFd, std::string>> copies;
    for (Kept &kept : all) {
        if (kept.key == key && !std::exchange(kept.is_taken, true)) {
            copies.emplace_back(UniqueFd(fcntl(kept.fd, F_DUPFD_CLOEXEC, 0)), kept.name);
        }
    }
    return copies;
}

UniqueFd KeptDescriptors::take_one(std::string_view key) {
    auto copies = take(key);
    return copies.empty() ? UniqueFd() : std::move(copies.front().first);
}

UniqueFd KeptDescriptors::take_lock(const std::string &path) {
    const auto kept = std::ranges::find(all, "lock " + path, &Kept::key);
    return kept == all.end() || std::exchange(kept->is_taken, true) ? UniqueFd() : UniqueFd(kept->fd);
}

std::vector<UniqueFd> KeptDescriptors::release(std::string_view prefix) {
    std::vector<UniqueFd> released;
    std::erase_if(all, [&](const Kept &kept) {
        const bool goes = !kept.is_taken && kept.key.starts_with(prefix);
        if (goes) {
            released.emplace_back(kept.fd);
        }
        return goes;
    });
    return released;
}

void KeptDescriptors::finish() {
    for (const Kept &kept : std::exchange(all, {})) {
        if (!kept.is_taken && kept.name.starts_with('/')) {
            unlink(kept.name.c_str());
        }
        kept.is_taken &&kept.key.starts_with("lock ") ? fcntl(kept.fd, F_SETFD, FD_CLOEXEC) : close(kept.fd);
    }
}

// ---- Inheritance ----

Status Inheritance::seal() {
    StateArchive archive(StateArchive::Scope::upgrade);
    carry_manifest(archive, *this);
    auto sealed = seal_text(archive.written());
    wipe(archive.written().data(), archive.written().size());
    if (!sealed) {
        return sealed.error();
    }
    manifest = sealed->release();
    return Ok{};
}

// Reads the manifest again, because the start has taken parts of this object.
void Inheritance::amend_manifest(const std::function<void(Inheritance &)> &change) {
    UniqueFd former(manifest);
    auto text = read_sealed_text(former);
    Inheritance copy;
    if (text) {
        StateArchive archive(StateArchive::Scope::upgrade, *text);
        carry_manifest(archive, copy);
        wipe(text->data(), text->size());
        change(copy);
    }
    manifest = text && copy.seal() ? copy.manifest : former.release();
}

void Inheritance::note_disconnected(uint32_t clients) {
    const uint32_t ended = std::min(clients, sessions);
    sessions -= ended;
    ended_sessions += ended;
    disconnected += clients;
}

Error Inheritance::execute(int file, const char *command) const {
    const auto keep_open = [](int fd) { fcntl(fd, F_SETFD, 0); };
    for_each_saved_descriptor(*this, keep_open);
    for (const KeptDescriptors::Kept &each : kept.all) {
        keep_open(each.fd);
    }
    keep_open(file); // an interpreter would open it again
    setenv(kManifestVariable, std::to_string(manifest).c_str(), 1);
    setenv(kFailureVariable, failure.c_str(), 1);
    pass_on_file_capabilities();
    std::vector<const char *> arguments{program.c_str(), "-f", config_file.c_str()};
    if (command != nullptr || is_in_foreground) {
        arguments.push_back(command != nullptr ? command : "-n");
    }
    arguments.push_back(nullptr);
    fexecve(file, const_cast<char **>(arguments.data()), environ);
    return system_error("could not execute", program);
}

// The kept descriptors are open across exec() already. One that has been closed since may have lent its number.
void Inheritance::fall_back(const std::string &why) {
    if (can_fall_back()) {
        sigset_t all;
        sigfillset(&all);
        sigprocmask(SIG_SETMASK, &all, nullptr);
        failure = why;
        kept.all.clear();
        (void)execute(former_program);
    }
}

void Inheritance::finish() {
    for_each_saved_descriptor(*this, close);
    kept.finish();
    manifest = former_program = -1;
    workers.clear();
    former_layers = {};
}

Status read_inheritance(Inheritance &inheritance) {
    inheritance.failure = take_variable(kFailureVariable);
    inheritance.manifest = parse_number<int>(take_variable(kManifestVariable)).value_or(-1);
    if (!inheritance.is_pending()) {
        return Ok{};
    }
    take_file_capabilities();
    prctl(PR_SET_NAME, "pgbalancer"); // before Linux 6.14, the name is the number of the executed descriptor
    UniqueFd manifest(inheritance.manifest);
    auto text = read_sealed_text(manifest);
    manifest.release();
    if (!text) {
        return Error{"could not read what the running program has handed over"};
    }
    StateArchive archive(StateArchive::Scope::upgrade, *text);
    const uint32_t version = carry_manifest(archive, inheritance);
    wipe(text->data(), text->size());
    std::erase_if(inheritance.kept.all, [](const auto &kept) { return fcntl(kept.fd, F_GETFD) < 0; });
    return archive.ok()
               ? Status(Ok{})
               : make_error("this program cannot read the saved state of the running one (format {})", version);
}

std::string started_program_path() {
    const auto *path = reinterpret_cast<const char *>(getauxval(AT_EXECFN)); // NOLINT(performance-no-int-to-ptr)
    std::error_code error;
    return std::filesystem::absolute(path != nullptr ? path : "/proc/self/exe", error);
}

} // namespace pgbalancer
