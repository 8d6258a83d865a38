// model_disk.h: the disk of one pgbalancer's machine. A write takes time, and is lost if the power fails before its
// end.
#pragma once

#include "main/storage/disk.h"
#include "simulation/cluster/model_servers.h"

#include <deque>
#include <map>

namespace pgbalancer::test {

class ModelDisk final : public Disk {
  public:
    // Without this call, a write ends within the turn in which it has begun. The disk has its own random numbers, so
    // that it leaves the rest of a seed's schedule alone.
    void make_slow(unsigned seed) { chance_.emplace(seed); }

    void write(FileWrite write, Done done) override {
        const int64_t takes_us = chance_ ? chance_->one_of({0, 5 * kMs, 150 * kMs, 600 * kMs}) : 0;
        const int64_t begins_us = writes_.empty() ? now_us : writes_.back().ends_us;
        writes_.push_back({.file = std::move(write), .done = std::move(done), .ends_us = begins_us + takes_us});
    }
    Result<std::optional<std::string>> read(const std::string &path) const override {
        const auto found = files.find(path);
        return found == files.end() ? std::nullopt : std::optional(found->second);
    }
    bool has_room(const std::string &, size_t) const override { return true; }

    // Finishes the writes that end by that time. Returns true if there was one.
    bool finish_until(int64_t time_us) {
        bool has_finished = false;
        for (; !writes_.empty() && writes_.front().ends_us <= time_us; has_finished = true) {
            const Write write = std::move(writes_.front());
            writes_.pop_front();
            files[write.file.path] = write.file.text;
            write.done(Ok{});
        }
        return has_finished;
    }

    // The running write may have reached the disk, although the supervisor has not heard that. Returns the number of
    // writes that are lost.
    int lose_power() {
        if (!writes_.empty() && chance_ && chance_->percent(30)) {
            files[writes_.front().file.path] = writes_.front().file.text;
            writes_.pop_front();
        }
        return static_cast<int>(std::exchange(writes_, {}).size());
    }

    std::map<std::string, std::string> files; // what survives, by path

  private:
    struct Write {
        FileWrite file;
        Done done;
        int64_t ends_us;
    };

    std::optional<Chance> chance_;
    std::deque<Write> writes_;
};

} // namespace pgbalancer::test
