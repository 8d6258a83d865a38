// StoredFiles on a disk whose writes end in any way and at any time.
#include "main/storage/stored_files.h"

#include "common/log.h"
#include "common/text.h"

#include <deque>
#include <map>
#include <random>

#include "unit/test.h"

using namespace pgbalancer;

struct ScriptedDisk final : Disk {
    std::deque<std::pair<FileWrite, Done>> writes;
    std::map<std::string, std::string> files;

    void write(FileWrite write, Done done) override { writes.emplace_back(std::move(write), std::move(done)); }
    Result<std::optional<std::string>> read(const std::string &path) const override {
        return files.contains(path) ? std::optional(files.at(path)) : std::nullopt;
    }
    bool has_room(const std::string &, size_t) const override { return true; }

    void finish(bool succeeds) {
        const auto [write, done] = std::move(writes.front());
        writes.pop_front();
        if (succeeds) {
            files[write.path] = write.text;
        }
        done(succeeds ? Status(Ok{}) : Error{"could not write: Input/output error"});
    }
};

// Each content is the number of its change. Returns what is wrong, or "".
std::string run_random_writes(unsigned seed) {
    std::mt19937 random(seed);
    auto shared = SharedState::create({.workers = 1, .max_pool = 1, .sessions_per_worker = 1, .nodes = 1});
    ScriptedDisk disk;
    StoredFiles files(disk, *shared);
    std::vector<std::string> paths; // by change, from 1
    for (int step = 0; step < 60; step++) {
        if (const unsigned choice = random() % 8; choice < 3) {
            paths.emplace_back(1, static_cast<char>('a' + choice));
            files.replace(paths.back(), std::to_string(paths.size()));
            if (*files.read(paths.back()) != std::to_string(paths.size())) {
                return "the newest content is not read back";
            }
        } else if (choice == 3) {
            files.tick();
        } else if (!disk.writes.empty()) {
            disk.finish(choice != 4);
        }
        bool is_on_disk = true;
        for (size_t change = 1; change <= paths.size(); change++) {
            is_on_disk = is_on_disk && number_or_zero<size_t>(disk.read(paths[change - 1])->value_or("")) >= change;
            const StoredFiles::Progress progress = files.progress_of(change);
            if (progress == StoredFiles::Progress::stored && !is_on_disk) {
                return "a change counts as stored, but the disk lacks it";
            }
            if (progress == StoredFiles::Progress::pending && disk.writes.empty()) {
                return "a change is pending, but nothing is written";
            }
            if (progress == StoredFiles::Progress::failed && shared->storage_error() != "Input/output error") {
                return "a failure is not published";
            }
        }
    }
    for (int round = 0; round < 2; round++) {
        for (files.tick(); !disk.writes.empty();) {
            disk.finish(true);
        }
    }
    const bool is_mended = files.progress_of(files.last_change()) == StoredFiles::Progress::stored;
    return is_mended && shared->storage_error().empty() ? "" : "a failed write is not repeated";
}

TEST(a_change_counts_as_stored_only_when_it_and_all_earlier_ones_are_on_disk) {
    (void)log_configure({.file = {}, .level = LogLevel::fatal});
    for (unsigned seed = 1; seed <= 200; seed++) {
        if (const std::string wrong = run_random_writes(seed); !wrong.empty()) {
            fail_msg("seed %u: %s", seed, wrong.c_str());
        }
    }
}
