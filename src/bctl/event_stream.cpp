#include "bctl/event_stream.h"

#include "common/words.h"

#include <algorithm>
#include <utility>

namespace pgbalancer::bctl {

namespace {

constexpr size_t kMaxEventBytes = 1024 * 1024;
constexpr size_t kMaxIdBytes = 100;

} // namespace

std::vector<std::string> EventStream::push(std::string_view bytes) {
    std::vector<std::string> events;
    for (const char c : bytes) {
        const bool second_of_crlf = c == '\n' && after_cr_;
        after_cr_ = c == '\r';
        if (second_of_crlf) {
            continue;
        }
        if (c == '\r' || c == '\n') {
            end_line(events);
        } else if (line_.size() < kMaxEventBytes) {
            line_ += c;
        }
    }
    return events;
}

void EventStream::end_line(std::vector<std::string> &events) {
    const std::string line = std::exchange(line_, {});
    if (line.empty()) {
        if (!data_.empty() && data_.size() <= kMaxEventBytes) {
            data_.pop_back(); // remove the last line's newline
            events.push_back(std::move(data_));
        }
        data_.clear();
        last_id_ = id_;
        return;
    }
    const std::string_view name = std::string_view(line).substr(0, line.find(':'));
    std::string_view value = std::string_view(line).substr(std::min(name.size() + 1, line.size()));
    value.remove_prefix(value.starts_with(' ') ? 1 : 0);
    if (name == "data" && data_.size() <= kMaxEventBytes) {
        data_.append(value).append("\n");
    } else if (name == "id" && value.size() <= kMaxIdBytes && !has_control_character(value)) {
        id_ = value;
    }
}

} // namespace pgbalancer::bctl
