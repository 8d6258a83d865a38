#include "main/storage/stored_files.h"

#include "common/clock.h"
#include "common/log.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

void StoredFiles::replace(const std::string &path, std::string text) {
    last_change_++;
    if (const auto found = std::ranges::find(files_, path, &File::path); found != files_.end()) {
        std::rotate(found, found + 1, files_.end());
    } else {
        files_.push_back({.path = path, .text = {}, .first = last_change_});
    }
    File &file = files_.back();
    file.text = std::move(text);
    file.last = last_change_;
    file.is_due = true;
    write_next();
}

const std::string *StoredFiles::unwritten(const std::string &path) const {
    const auto found = std::ranges::find(files_, path, &File::path);
    return found == files_.end() ? nullptr : &found->text;
}

Result<std::optional<std::string>> StoredFiles::read(const std::string &path) const {
    const std::string *text = unwritten(path);
    return text != nullptr ? Result(std::optional(*text)) : disk_.read(path);
}

Status StoredFiles::check_writable(const std::string &path) const {
    const std::string error = shared_.storage_error();
    return error.empty() ? Status(Ok{}) : make_error("could not write \"{}\": {}", path, error);
}

StoredFiles::Progress StoredFiles::progress_of(uint64_t change) const {
    Progress progress = Progress::stored;
    for (const File &file : files_) {
        if (file.first > change) {
            continue;
        }
        if (!is_stuck_ && file.failed < std::min(change, file.last)) {
            return Progress::pending;
        }
        progress = Progress::failed;
    }
    return progress;
}

void StoredFiles::tick() {
    if (writing_since_) {
        is_stuck_ = monotonic_now() - *writing_since_ >= kLongestWrite;
        publish_error();
        return;
    }
    for (File &file : files_) {
        file.is_due = true;
    }
    write_next();
}

void StoredFiles::write_next() {
    const auto file = std::ranges::find(files_, true, &File::is_due);
    if (writing_since_ || file == files_.end()) {
        return;
    }
    file->is_due = false;
    writing_since_ = monotonic_now();
    disk_.write({.path = file->path, .text = file->text},
                std::bind_front(&StoredFiles::on_written, this, file->path, file->last));
}

void StoredFiles::on_written(const std::string &path, uint64_t change, const Status &written) {
    writing_since_.reset();
    is_stuck_ = false;
    const auto file = std::ranges::find(files_, path, &File::path);
    file->failed = written ? 0 : change;
    file->error = written ? "" : written.error().message;
    if (written && file->last == change) {
        files_.erase(file);
    } else if (written) {
        file->first = change + 1;
    }
    publish_error();
    write_next();
}

void StoredFiles::publish_error() {
    const auto failed = std::ranges::find_if(files_, &File::failed);
    const std::string message = failed != files_.end() ? failed->error
                                : is_stuck_            ? "could not write to work_dir: the disk does not answer"
                                                       : "";
    const bool was_failing = !shared_.storage_error().empty();
    FixedText<64> reason; // without the path, because any client of the REST API sees it
    reason.set(message.empty() ? "" : message.substr(message.rfind(": ") + 2));
    shared_.supervision().storage_error.write(reason);
    if (!message.empty() && !was_failing) {
        log_at(LogLevel::error, "could not save the state, so changes would be lost if pgbalancer restarts: {}",
               message);
    } else if (message.empty() && was_failing) {
        log_at(LogLevel::notice, "the state is being saved in work_dir again");
    }
}

} // namespace pgbalancer
