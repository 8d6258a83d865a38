#include "common/peer_messages.h"

#include <charconv>
#include <iterator>

namespace pgbalancer {

namespace {

constexpr size_t kLengthBytes = 4;
// The reader stops after this many fields; no valid message has more.
constexpr size_t kMaxFields = 256;

} // namespace

// ---- Frames ----

void append_frame(std::string &out, std::string_view payload) {
    const auto size = static_cast<uint32_t>(payload.size());
    for (int shift = 24; shift >= 0; shift -= 8) {
        out += static_cast<char>(size >> shift);
    }
    out += payload;
}

void FrameReader::add(std::string_view bytes) {
    bytes_.erase(0, done_);
    done_ = 0;
    bytes_ += bytes;
}

FrameReader::Found FrameReader::next(size_t max_bytes, std::string_view &frame) {
    const std::string_view rest = std::string_view(bytes_).substr(done_);
    if (rest.size() < kLengthBytes) {
        return Found::nothing;
    }
    size_t size = 0;
    for (size_t i = 0; i < kLengthBytes; i++) {
        size = size << 8 | static_cast<unsigned char>(rest[i]);
    }
    if (size > max_bytes) {
        return Found::too_long;
    }
    if (rest.size() - kLengthBytes < size) {
        return Found::nothing;
    }
    frame = rest.substr(kLengthBytes, size);
    done_ += kLengthBytes + size;
    return Found::frame;
}

std::string FrameReader::take_rest() {
    std::string rest = bytes_.substr(done_);
    bytes_.clear();
    done_ = 0;
    return rest;
}

// ---- Messages ----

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

PeerMessageReader::PeerMessageReader(std::string_view text) : kind_(take_until(text, '\n')) {
    while (!text.empty() && fields_.size() < kMaxFields) {
        if (text.front() == '\n') {
            enclosed_ = text.substr(1);
            return;
        }
        const std::string_view line = take_until(text, '\n');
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
