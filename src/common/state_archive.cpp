#include "common/state_archive.h"

#include "common/varint.h"

namespace pgbalancer {

namespace {

constexpr size_t kArchiveLengthBytes = 4;
constexpr size_t kShortestSharedText = 16; // a reference would not be shorter

} // namespace

void StateArchive::write_number(uint64_t number) { append_varint(written_, number); }

uint64_t StateArchive::read_number(std::string_view &from) {
    const std::optional<uint64_t> number = take_varint(from);
    require(number.has_value());
    return number.value_or(0);
}

// Reads up to the next field with this number. Returns false if the current record has none.
bool StateArchive::find(Field number, Kind kind, Found &found) {
    while (ok_ && !unread_.empty()) {
        std::string_view rest = unread_;
        const uint64_t key = read_number(rest);
        if (key >> 2 > number) {
            return false;
        }
        found.kind = static_cast<Kind>(key & 3);
        if (found.kind == Kind::number) {
            found.number = read_number(rest);
        } else if (found.kind == Kind::reference) {
            const uint64_t offset = read_number(rest);
            const uint64_t size = read_number(rest);
            require(offset <= all_.size() && size <= all_.size() - offset);
            found.bytes = ok_ ? all_.substr(offset, size) : std::string_view();
        } else {
            size_t size = 0;
            for (size_t i = 0; i < std::min(kArchiveLengthBytes, rest.size()); i++) {
                size |= size_t{static_cast<uint8_t>(rest[i])} << 8 * i;
            }
            require(found.kind == Kind::bytes && kArchiveLengthBytes + size <= rest.size());
            found.bytes = ok_ ? rest.substr(kArchiveLengthBytes, size) : std::string_view();
            rest.remove_prefix(ok_ ? kArchiveLengthBytes + size : 0);
        }
        unread_ = rest;
        if (key >> 2 == number) {
            require(found.kind == kind || (kind == Kind::reference && found.kind == Kind::bytes));
            return ok_;
        }
    }
    return false;
}

// The sign is the lowest bit, so that a small negative number is short too.
int64_t StateArchive::pass_number(Field number, int64_t own) {
    if (!reads_) {
        write_key(number, Kind::number);
        write_number(static_cast<uint64_t>(own) << 1 ^ (own < 0 ? UINT64_MAX : 0));
        return own;
    }
    Found found;
    return find(number, Kind::number, found)
               ? static_cast<int64_t>(found.number >> 1 ^ ((found.number & 1) != 0 ? UINT64_MAX : 0))
               : own;
}

bool StateArchive::enter(Field number, Outer &outer) {
    if (Found found; reads_ && find(number, Kind::bytes, found)) {
        outer.unread = unread_;
        unread_ = found.bytes;
        return true;
    }
    if (reads_ || !ok_) {
        return false;
    }
    write_key(number, Kind::bytes);
    outer.length_at = written_.size();
    written_.append(kArchiveLengthBytes, '\0');
    return true;
}

void StateArchive::leave(const Outer &outer) {
    if (reads_) {
        unread_ = outer.unread;
        return;
    }
    require(written_.size() <= max_bytes_);
    const size_t size = written_.size() - outer.length_at - kArchiveLengthBytes;
    for (size_t i = 0; i < kArchiveLengthBytes; i++) {
        written_[outer.length_at + i] = static_cast<char>(size >> 8 * i);
    }
}

std::string_view StateArchive::text(Field number, std::string_view own) {
    if (reads_) {
        Found found;
        return find(number, Kind::reference, found) ? found.bytes : own;
    }
    require(own.size() <= max_bytes_);
    record(number, [&] { written_.append(own); });
    return own;
}

std::string_view StateArchive::interned(Field number, const std::string &own) {
    if (reads_ || !is_upgrade() || own.size() < kShortestSharedText || !ok_) {
        return text(number, own);
    }
    const auto [offset, is_new] = offsets_.try_emplace(own.data());
    if (is_new) {
        text(number, own);
        offset->second = written_.size() - own.size();
    } else {
        write_key(number, Kind::reference);
        write_number(offset->second);
        write_number(own.size());
    }
    return own;
}

void StateArchive::field(Field number, std::string &own) {
    if (const std::string_view found = text(number, own); found.data() != own.data()) {
        own = found;
    }
}

void StateArchive::field(Field number, std::vector<std::string> &own) {
    list(number, own, [this](std::string &each) { field(1, each); });
}

} // namespace pgbalancer
