#include "watchdog/agreed/peer_message.h"

#include <charconv>
#include <iterator>

namespace pgbalancer {

namespace {

// The reader stops after this many fields; no valid message has more.
constexpr size_t kMostFields = 256;

std::string_view take_line(std::string_view &text) {
    const size_t end = text.find('\n');
    const std::string_view line = text.substr(0, end);
    text.remove_prefix(end == std::string_view::npos ? text.size() : end + 1);
    return line;
}

} // namespace

PeerMessageWriter &PeerMessageWriter::put(std::string_view name, std::string_view value) {
    text_.append(name).append(1, ' ');
    for (const char c : value) {
        if (c == '\n') {
            text_ += "\\n";
        } else if (c == '\\') {
            text_ += "\\\\";
        } else {
            text_ += c;
        }
    }
    text_ += '\n';
    return *this;
}

PeerMessageWriter &PeerMessageWriter::put(std::string_view name, double value) {
    char digits[32];
    return put(name, std::string_view(digits, std::to_chars(digits, std::end(digits), value).ptr));
}

PeerMessageReader::PeerMessageReader(std::string_view text) : kind_(take_line(text)) {
    while (!text.empty() && fields_.size() < kMostFields) {
        if (text.front() == '\n') {
            enclosed_ = text.substr(1);
            return;
        }
        const std::string_view line = take_line(text);
        if (const size_t blank = line.find(' '); blank != std::string_view::npos) {
            fields_.emplace_back(line.substr(0, blank), line.substr(blank + 1));
        }
    }
}

std::string_view PeerMessageReader::raw(std::string_view name) const {
    for (const auto &[known, value] : fields_) {
        if (known == name) {
            return value;
        }
    }
    return {};
}

std::string PeerMessageReader::text(std::string_view name) const {
    std::string value;
    bool escaped = false;
    for (const char c : raw(name)) {
        if (escaped) {
            value += c == 'n' ? '\n' : c;
            escaped = false;
        } else if (c == '\\') {
            escaped = true;
        } else {
            value += c;
        }
    }
    return value;
}

} // namespace pgbalancer
